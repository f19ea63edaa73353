"""Writes random statements with steps and branches, as lines of Python."""

from __future__ import annotations

from dataclasses import dataclass, replace

# The weight of each kind of statement. `Writer` has a method for each.
SIMPLE = {
    "function": 5, "flaky": 2, "own_attempts": 2, "failing": 2, "child": 2, "sleep": 2,
    "signal": 2, "messages": 1, "all": 2, "first": 2, "deadline": 1, "own_error": 1,
    "lost_answer": 1,
}  # fmt: skip
NESTED = {"loop": 1, "set": 3, "choice": 1, "saga": 7, "explicit": 1, "caught": 3, "alert": 1}
CONCURRENT = {
    "gather": 3, "task_group": 4, "as_completed": 2, "wait": 2, "background": 2, "timeout": 2,
    "wait_for": 1,
}  # fmt: skip
DEPTH_MAX = 3


@dataclass(frozen=True)
class Scope:
    """Where a statement stands."""

    depth: int = 0
    level: int = 0  # How many pieces are around it.
    items: str = ""  # The variables of the loops around it, as a part of an f-string.
    branch: str = ""  # Those of them that lie outside its branch.
    is_awaited: bool = True  # Whether the handler always waits for the end of its branch.
    blocks: tuple[tuple[int, str], ...] = ()  # The sagas that must wait for it, with their levels.
    path: str = ""  # The patch around it, and the side.

    @property
    def variables(self):
        return [each.strip("{}") for each in self.items.split()]

    @property
    def options(self):
        """What a function or a child tells the ledger about its place."""
        inside = f", inside=({''.join(f'{label}, ' for _, label in self.blocks)})"
        return inside * bool(self.blocks) + f", path={self.path}" * bool(self.path)

    def in_loop(self, variable):
        return replace(self, items=f"{self.items} {{{variable}}}")

    def in_branch(self, *, is_awaited):
        inner = replace(self, branch=self.items, is_awaited=self.is_awaited and is_awaited)
        return inner if is_awaited else replace(inner, blocks=())

    def in_block(self, label):
        return replace(self, blocks=(*self.blocks, (self.level, label)))

    def in_race(self):
        """Only a compensation waits for the losers. A cleanup or a child's end does not."""
        own = (each for each in self.blocks if each[0] == self.level and "saga" in each[1])
        return replace(self, blocks=tuple(own))


def under(head, lines):
    return [head, *(f"    {line}" for line in lines)]


def quoted(text):
    return f'f"{text}"' if "{" in text else f'"{text}"'


class Writer:
    """Each method that is named after a kind returns the lines of one such statement."""

    def __init__(self, dice, kinds, *, is_async):
        self.dice = dice
        self.kinds = kinds
        self.is_async = is_async
        self.used = set()  # The kinds that it has written.
        self._count = 0
        self._nested_left = dice.randint(1, 5)

    def block(self, scope, least=1, most=2):
        lines = []
        for _ in range(self.dice.randint(least, most)):
            weights = dict(SIMPLE)
            if self._nested_left and scope.depth < DEPTH_MAX:
                weights |= self._nested(scope)
            kinds = [each for each in weights if each in self.kinds or each == "function"]
            (kind,) = self.dice.choices(kinds, [weights[each] for each in kinds])
            self._nested_left -= kind not in SIMPLE
            self.used.add(kind)
            lines += getattr(self, kind)(replace(scope, depth=scope.depth + 1))
        return lines

    def _nested(self, _scope):
        return NESTED | (CONCURRENT if self.is_async else {})

    # Steps. Each is a label and an expression.

    def _new(self, word):
        self._count += 1
        return f"{word}{self._count}"

    def _place(self, scope, word):
        """A new step's name and label."""
        name = self._new(word)
        return quoted(name + scope.branch), quoted(name + scope.items)

    def _seconds(self):
        return self.dice.choice([0.001, 0.01, 0.03, 0.1])

    def _function(self, scope, options="", word="do"):
        name, label = self._place(scope, word)
        options += scope.options
        if "hangs" not in options and self.dice.random() < (0.1 if self.is_async else 0.7):
            return label, f"context.step({name}, run.plain_work, {label}{options})"
        turns = self.dice.choice(["", "", ", turns=3", ", turns=20"])
        return label, f"context.step({name}, run.work, {label}{options}{turns})"

    def _child(self, scope, options="", word="child"):
        name, label = self._place(scope, word)
        return label, f"context.step({name}, child, {label}, dict({(options + scope.options)[2:]}))"

    def _sleep(self, scope, seconds=None):
        name, label = self._place(scope, "sleep")
        return label, f"context.sleep({name}, {seconds or self._seconds()})"

    def _signal(self, scope):
        _, label = self._place(scope, "signal")
        return label, f"context.signal(run.ask_for({label}))"

    def _endless(self, scope):
        _, label = self._place(scope, "silence")
        return self.dice.choice([(label, f"context.signal({label})"), self._sleep(scope, 3600)])

    def _any(self, scope):
        if self.dice.random() < 0.3:
            return self.dice.choice([self._sleep, self._signal])(scope)
        options = self.dice.choice([""] * 6 + [", errors=1", ", errors=2", ", refusals=1"])
        return self.dice.choice([self._function, self._function, self._child])(scope, options)

    def _wait(self, step):
        return f"{'await run.wait' if self.is_async else 'run.result'}({step[0]}, {step[1]})"

    def _group(self, scope, kind, members):
        _, label = self._place(scope, kind)
        lines = under(f"run.{kind}({label}, {{", members)
        start = "await run.wait(*" if self.is_async else "run.result(*"
        return [start + lines[0], *lines[1:], "}))"]

    def _members(self, *steps):
        return [f"{label}: {step}," for label, step in steps]

    # Simple statements.

    def function(self, scope):
        return [self._wait(self._function(scope))]

    def flaky(self, scope):
        return [self._wait(self._function(scope, f", errors={self.dice.randint(1, 2)}"))]

    def own_attempts(self, scope):
        attempts = self.dice.choice([1, 2, 4])
        fault, limit = f"errors={attempts - self.dice.choice([0, 1, 1])}", ""
        if self.dice.random() < 0.15:
            fault, limit = "hangs=True", ", timeout=0.02"
        label, step = self._function(scope, f", {fault}, attempts={attempts}")
        return [self._wait((label, f"{step}.using(max_attempts={attempts}{limit})"))]

    def failing(self, scope):
        options = self.dice.choice([", refusals=1", ", refusals=1", ", refusals=9", ", errors=3"])
        make = self.dice.choice([self._function, self._function, self._child])
        return [self._wait(make(scope, options))]

    def lost_answer(self, scope):
        return [self._wait(self._function(scope, ", loses_answers=True"))]

    def child(self, scope):
        return [self._wait(self._child(scope))]

    def sleep(self, scope):
        return [self._wait(self._sleep(scope))]

    def signal(self, scope):
        return [self._wait(self._signal(scope))]

    def messages(self, scope):
        """Signals of one name, which race with their timeouts."""
        _, name = self._place(scope, "topic")
        _, label = self._place(scope.in_loop("number"), "message")
        step = f"context.signal(run.ask_for({name}, number), timeout={self._seconds()})"
        wait = under("with suppress(TimeoutError):", [self._wait((label, step))])
        return under("for number in range(2):", wait)

    def all(self, scope):
        if "set" in self.kinds and self.dice.random() < 0.4:
            label, step = self._any(scope.in_loop("each"))
            return self._group(scope, "all", [f"{label}: {step} for each in items"])
        steps = [self._any(scope) for _ in range(self.dice.randint(2, 3))]
        return self._group(scope, "all", self._members(*steps))

    def first(self, scope):
        scope = scope.in_race()
        steps = [self._any(scope), self.dice.choice([self._any, self._any, self._endless])(scope)]
        return self._group(scope, "first", self._members(*steps))

    def deadline(self, scope):
        label, step = self._function(scope, ", errors=99")
        slow = label, f'{step}.using(backoff={{"initial": 600, "max": 600}})'
        return self._group(scope, "first", self._members(slow, self._sleep(scope)))

    def own_error(self, scope):
        # A handler that drops such an error decides by something else than its steps.
        how_long = "once" if self._count % 2 else "until_retried"
        is_seen = scope.is_awaited and not scope.level
        return [f"run.raise_{how_long}()"] if is_seen else self.function(scope)

    # Statements with blocks.

    def loop(self, scope):
        number = self._new("number")
        return under(f"for {number} in range(2):", self.block(scope.in_loop(number)))

    def set(self, scope):
        item, (name, label) = self._new("item"), self._place(scope, "list")
        flat = self._wait((label, f"context.step({name}, list_items)"))
        nested = self._wait((label, f"context.step({name}, group_items)"))
        source = self.dice.choice(["items", flat, f'({nested})["group"][0]'])
        return under(f"for {item} in {source}:", self.block(scope.in_loop(item), 1, 1))

    def choice(self, scope):
        test = f"if is_even({self._wait(self._function(scope))}):"
        return [*under(test, self.block(scope)), *under("else:", self.block(scope))]

    def _compensation(self, scope, saga):
        return [f"run.compensates({saga})", *self._undoing(scope, "undo", saga)]

    def _undoing(self, scope, word, saga):
        lines = []
        for left in reversed(range(self.dice.randint(1, 3))):
            options = f", undoes={saga}, left={left}" + self.dice.choice(["", "", ", errors=1"])
            make = self.dice.choice([self._function] * 3 + [self._child])
            lines.append(self._wait(make(scope, options, word)))
        return lines

    def _opens(self, scope, saga):
        return f", opens={saga}" + ", is_awaited=False" * (not scope.is_awaited)

    def _risky(self, scope):
        fails = "failing" in self.kinds and self.dice.random() < 0.4
        return [*self.block(scope), *(self.failing(scope) if fails else ())]

    def _part(self, scope):
        """The body of a branch or a child. Much can go wrong only if that is a saga."""
        draw = self.dice.random()
        if draw < 0.25 and "saga" in self.kinds and scope.depth < DEPTH_MAX:
            return self.saga(scope)
        return self._risky(scope) if draw < 0.6 else self.block(scope)

    def saga(self, scope):
        _, saga = self._place(scope, "saga")
        inner = scope.in_block(saga)
        first = self._function(inner, self._opens(scope, saga))
        body = [self._wait(first), *self._risky(inner), f"run.commits({saga})"]
        undo = [*self._compensation(scope, saga), "raise"]
        return [*under("try:", body), *under("except (Exception, asyncio.CancelledError):", undo)]

    def explicit(self, scope):
        _, saga = self._place(scope, "saga")
        failed = self._new("has_failed")
        undo = under("with context.compensating():", self._compensation(scope, saga))
        return [
            f"{failed} = False",
            *under("try:", self._risky(scope)),
            *under("except* StepFailed:", [f"{failed} = True"]),
            *under(f"if {failed}:", undo),
        ]

    def caught(self, scope):
        body = self._risky(scope)
        fallback = self.dice.choice(["pass", self._wait(self._function(scope, word="fallback"))])
        return [*under("try:", body), *under("except* StepFailed:", [fallback])]

    def alert(self, scope):
        body = self._risky(scope)
        wait = self._wait(self._function(scope, word="alert"))
        alert = under("with context.compensating(False):", [wait])
        return [*under("try:", body), *under("except Exception:", [*alert, "raise"])]

    # Branches.

    def _branches(self, scope, join, *, is_awaited):
        """Branches that append to a list, the lines of *join*, and a step for each item.

        A function holds them, so that branches that outlive a turn of a loop keep their variables.
        """
        inner = scope.in_branch(is_awaited=is_awaited)
        names = [self._new("branch") for _ in range(self.dice.randint(2, 3))]
        has_semaphore = self.dice.random() < 0.25
        lines = ["ended = []", *[f"gate = asyncio.Semaphore({len(names) - 1})"] * has_semaphore]
        for name in names:
            body = self._part(inner)
            body = under("async with gate:", body) if has_semaphore else body
            lines += under(f"async def {name}():", [*body, f'ended.append("{name}")'])
        lines += [f"branches = [{', '.join(names)}]", *join]
        if self.dice.random() < 0.7:
            lines += under("for name in list(ended):", self.function(scope.in_loop("name")))
        return self._enclosed(scope, lines)

    def _enclosed(self, scope, lines):
        call = f"{self._new('part')}({', '.join(scope.variables)})"
        return [*under(f"async def {call}:", lines), f"await {call}"]

    def gather(self, scope):
        option = self.dice.choice(["", ", return_exceptions=True"])
        join = [f"await asyncio.gather(*(each() for each in branches){option})"]
        return self._branches(scope, join, is_awaited=False)

    def task_group(self, scope):
        start = under("for each in branches:", ["group.create_task(each())"])
        join = under("async with TaskGroup() as group:", start)
        return self._branches(scope, join, is_awaited=True)

    def as_completed(self, scope):
        body = ["await next_one", *self.function(scope.in_loop("place").in_loop("ended[-1]"))]
        join = [
            "tasks = [asyncio.create_task(each()) for each in branches]",
            *under("for place, next_one in enumerate(asyncio.as_completed(tasks)):", body),
        ]
        return self._branches(scope, join, is_awaited=False)

    def wait(self, scope):
        options = [f'return_when="FIRST_{each}"' for each in ("COMPLETED", "EXCEPTION")]
        options += [f"timeout={self._seconds()}"] * ("timeout" in self.kinds)
        join = [
            "tasks = [asyncio.create_task(each()) for each in branches]",
            f"done, _ = await asyncio.wait(tasks, {self.dice.choice(options)})",
            f"run.decides({self._place(scope, 'done')[1]}, [each in done for each in tasks])",
            *under("for each in tasks:", ["each.cancel()"]) * self.dice.randint(0, 1),
            *["await asyncio.wait(tasks)"] * self.dice.randint(0, 1),
        ]
        return self._branches(scope, join, is_awaited=False)

    def background(self, scope):
        inner = scope.in_branch(is_awaited=False)
        if self.dice.random() < 0.4:
            label, step = self.dice.choice([self._any, self._endless])(inner)
            lines = [f"task = asyncio.create_task(run.wait({label}, {step}))"]
        else:
            lines = under("async def beside():", self.block(inner))
            lines.append("task = asyncio.create_task(beside())")
        lines += [self._wait(self._any(scope))]
        lines += [f"run.decides({self._place(scope, 'stopped')[1]}, task.cancel())"]
        lines += ["await asyncio.wait([task])"] * self.dice.randint(0, 1)
        return self._enclosed(scope, lines)

    def timeout(self, scope):
        scope = replace(scope, blocks=())  # The child of a wait that has timed out goes on.
        if self.dice.random() < 0.3:
            body = [*self.function(scope), self._wait(self._endless(scope))]
            seconds = self._seconds()
        else:
            body, seconds = self.block(scope), self.dice.choice([self._seconds(), 0.3, 3600])
        limited = under(f"async with asyncio.timeout({seconds}):", body)
        return under("with suppress(TimeoutError):", limited)

    def wait_for(self, scope):
        scope = replace(scope, blocks=())
        label, step = self.dice.choice([self._any, self._any, self._endless])(scope)
        wait = self._wait((label, f"asyncio.wait_for({step}, {self._seconds()})"))
        return under("with suppress(TimeoutError):", [wait])

    def shuffle(self, scope):
        """A handler that breaks the rules: each run has another order."""
        loop = f'for each in run.shuffled("{"abcd"[: self.dice.randint(2, 4)]}")'
        label, step = self.dice.choice([self._function, self._child])(scope.in_loop("each"))
        if self.dice.random() < 0.5:
            return [*self._group(scope, "all", [f"{label}: {step} {loop}"]), *self.sleep(scope)]
        return [*under(f"{loop}:", [self._wait((label, step))]), *self.sleep(scope)]
