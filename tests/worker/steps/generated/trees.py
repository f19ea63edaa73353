"""The statements that make a workflow a tree: children with steps, cleanup, patches and restarts.

A *piece* is a function with steps, which a plan calls either directly or as a child.
"""

from __future__ import annotations

from dataclasses import replace

from tests.worker.steps.generated.statements import Scope, Writer, under

OF_TREES = {"piece": 9, "fan_out": 2, "race": 2, "cleanup": 4, "manager": 3, "patch": 14}
ASYNC_ONLY = {"generator": 3, "exit_stack": 2, "outlasted": 2}
LEVELS_MAX = 3  # Of children that are workflows.


class TreeWriter(Writer):
    def __init__(self, dice, kinds, version, *, is_async):
        super().__init__(dice, kinds, is_async=is_async)
        self.pieces = []  # The lines of their functions.
        self._version = version
        self._async, self._await = "async " * is_async, "await " * is_async

    def body(self):
        if "restart" not in self.kinds or self.dice.random() > 0.12:
            return self.block(Scope(), 2, 3)
        self.used.add("restart")
        scope = Scope().in_loop("turn")
        before = self.block(scope)
        again = under("if not turn:", ["run.restart()"])
        return ["turn = context.last_checkpoint or 0", *before, *again, *self.block(scope, 0, 1)]

    def _nested(self, scope):
        weights = super()._nested(scope) | OF_TREES | (ASYNC_ONLY if self.is_async else {})
        barred = ["piece", "fan_out", "race"] * (scope.level == LEVELS_MAX)
        barred += ["patch"] * bool(scope.path)
        return {kind: weight for kind, weight in weights.items() if kind not in barred}

    # Children.

    def _piece(self, scope, write, word="piece"):
        """Define a piece with the lines that *write* returns. Returns its label and arguments."""
        name, label = self._place(scope, word)
        function = f"{word}{self._count}"
        body = write(replace(scope, level=scope.level + 1, depth=min(scope.depth, 1)))
        parameters = ", ".join(["context, run, items", *scope.variables])
        self.pieces += [*under(f"{self._async}def {function}({parameters}):", body), ""]
        return label, ", ".join([name, label, f'"{function}"', *scope.variables])

    def _piece_as_child(self, scope):
        label, arguments = self._piece(scope, self._part)
        return label, f"run.child({arguments})"

    def _call(self, scope, write, word="piece"):
        self.used.add("piece")
        _, arguments = self._piece(scope, write, word)
        return [f"{self._await}run.{'call' if self.is_async else 'plain_call'}({arguments})"]

    def piece(self, scope):
        self._nested_left += self.dice.random() < 0.7
        return self._call(scope, self._risky)

    def fan_out(self, scope):
        steps = [self._piece_as_child(scope), self._piece_as_child(scope)]
        return self._group(scope, "all", self._members(*steps))

    def race(self, scope):
        steps = [self._piece_as_child(scope.in_race()), self._any(scope.in_race())]
        return self._group(scope, "first", self._members(*steps))

    def _undoing(self, scope, word, saga):
        write = super()._undoing
        if "piece" in self.kinds and scope.level < LEVELS_MAX and self.dice.random() < 0.25:
            return self._call(scope, lambda inner: write(inner, word, saga), f"piece_{word}")
        return write(scope, word, saga)

    # Cleanup. Each statement acquires something in its first step.

    def _guarded(self, scope):
        """The scope of the block, the step that acquires, and the lines that clean up."""
        _, guard = self._place(scope, "guard")
        inner = scope.in_block(guard)
        acquire = self._wait(self._function(inner, self._opens(scope, guard)))
        return inner, acquire, [f"run.cleans({guard})", *self._undoing(scope, "clean", guard)]

    def cleanup(self, scope):
        inner, acquire, release = self._guarded(scope)
        return [*under("try:", [acquire, *self._risky(inner)]), *under("finally:", release)]

    def manager(self, scope):
        inner, acquire, release = self._guarded(scope)
        name, variables = self._new("manager"), ", ".join(scope.variables)
        if self.dice.random() < 0.5:
            body = [*under("try:", [acquire, "yield"]), *under("finally:", release)]
            lines = [f"@contextlib.{'async' * self.is_async}contextmanager"]
            lines += under(f"{self._async}def {name}({variables}):", body)
            return lines + under(f"{self._async}with {name}({variables}):", self._risky(inner))
        start = f"{self._async}def __{'a' * self.is_async}"
        methods = under(f"{start}enter__(self):", ["pass"])
        methods += under(f"{start}exit__(self, *_):", release)
        block = under(f"{self._async}with {name}():", [acquire, *self._risky(inner)])
        return [*under(f"class {name}:", methods), *block]

    def generator(self, scope):
        inner, acquire, release = self._guarded(scope)
        call, row = f"{self._new('rows')}({', '.join(scope.variables)})", self._new("row")
        body = [*under("try:", [acquire, "yield 0", "yield 1"]), *under("finally:", release)]
        loop = [*self._risky(inner.in_loop(row)), *["break"] * self.dice.randint(0, 1)]
        return [*under(f"async def {call}:", body), *under(f"async for {row} in {call}:", loop)]

    def exit_stack(self, scope):
        """A callback cleans up with two steps, of which the second is retried."""
        _, guard = self._place(scope, "guard")
        inner = replace(scope.in_branch(is_awaited=True), blocks=())
        steps = [
            self._wait(self._function(inner, f", undoes={guard}, left={left}{fault}", "clean"))
            for left, fault in ((1, ""), (0, ", errors=1"))
        ]
        body = [
            "stack.push_async_callback(release)",
            self._wait(self._function(inner, self._opens(scope, guard))),
            *self.block(inner),
            *[self._wait(self._endless(inner))] * self.dice.randint(0, 1),
        ]
        limited = under("async with contextlib.AsyncExitStack() as stack:", body)
        wait = [f"await asyncio.wait_for(limited(), {self._seconds()})"]
        return self._enclosed(scope, [
            *under("async def release():", [f"run.cleans({guard})", *steps]),
            *under("async def limited():", limited),
            *under("with suppress(TimeoutError):", wait),
        ])  # fmt: skip

    def outlasted(self, scope):
        """A compensation that lasts longer than the timeout around it."""
        inner = replace(scope, blocks=())
        _, saga = self._place(scope, "saga")
        body = [self._wait(self._function(inner, self._opens(scope, saga))), *self.block(inner)]
        name, label = self._place(scope, "undo")
        slow = f"context.step({name}, run.work, {label}, undoes={saga}, seconds=0.3)"
        undo = [f"run.compensates({saga})", self._wait((label, slow)), "raise"]
        lines = under("try:", [*body, f"run.commits({saga})"])
        lines += under("except (Exception, asyncio.CancelledError):", undo)
        limited = under("async with asyncio.timeout(0.3):", lines)
        return [*under("with suppress(TimeoutError):", limited), *self.function(scope)]

    # Versions.

    def patch(self, scope):
        _, name = self._place(scope, "patch")
        paths = {}
        for side in ("old", "new"):
            inner = replace(scope, path=f'({name}, "{side}")')
            steps = self.block(inner, least=int(self.dice.random() < 0.7))
            paths[side] = [f"run.takes{inner.path}", *steps]
        asked = f"context.patched({name})"
        test = f"if await {asked}:" if self.is_async else f"if {asked}.result():"
        both = [*under(test, paths["new"]), *under("else:", paths["old"])]
        return {"old": paths["old"], "patched": both, "removed": paths["new"]}[self._version]
