"""Random chats with an agent, and changes of one thing in their code."""

import json
from dataclasses import dataclass, replace

from pydantic_ai import (
    AbstractToolset,
    Agent,
    AgentRunError,
    ApprovalRequired,
    FunctionToolset,
    ModelResponse,
    ModelRetry,
    RunContext,
    TextOutput,
    TextPart,
    Tool,
    ToolCallPart,
    UsageLimits,
)
from pydantic_ai.models.function import DeltaToolCall, FunctionModel

from quorate import Context, task
from quorate.pydantic_ai import QuorateDurability, task_tool

ROLES = ("refund", "ship", "mail")
CHILD_SECONDS = 100
# The first value is the usual one.
OF_TOOL = {
    "kind": ("function", "task", "slow task", "own toolset", "inner agent", "durable inner agent"),
    "approval": (None, "always", "raised"),
    "reason": (None, "optional", "required"),  # A parameter.
    "suffix": ("", "_order"),
    "exists": (True, False),
    "timeout": (None, 50),
    "receipt": ("done", "done well"),
}
OF_AGENT = {
    "name": ("support", "helpdesk"),
    "politeness": (0, 1, 2),  # How many exclamation marks the validator wants.
    "files": (False, True),  # Whether it has an output function.
    "request_limit": (50, 2, 4),
    "timeout": (None, 70, 500),
    "approval_timeout": (None, 200),
    "stream": (False, True),
    "instructions": ("Help.", "Be brief."),
}


@dataclass(frozen=True)
class Code:
    agent: dict
    tools: dict


def generate(dice):
    """Returns code, and for each message the turns, each with its jobs such as `refund 0.1.0`."""

    def drawn(table):
        return {k: dice.choice(v) if dice.random() < 0.45 else v[0] for k, v in table.items()}

    def turn(place):
        return [f"{dice.choice(ROLES)} {place}.{job}" for job in range(dice.randint(1, 2))]

    tools = {each: drawn(OF_TOOL) | {"kind": dice.choice(OF_TOOL["kind"])} for each in ROLES}
    plans = [[turn(f"{m}.{t}") for t in range(dice.randint(1, 2))] for m in range(2)]
    return Code(drawn(OF_AGENT), tools), [*plans, []]


def changed(dice, code):
    """Returns the new code, and what is new in it."""
    role = dice.choice([*ROLES, None])
    table, now = (OF_TOOL, code.tools[role]) if role else (OF_AGENT, code.agent)
    key = dice.choice(list(table))
    new = now | {key: dice.choice([each for each in table[key] if each != now[key]])}
    code = replace(code, tools=code.tools | {role: new}) if role else replace(code, agent=new)
    return code, f"{'tool' if role else 'agent'} {key}: {role} {now[key]} -> {new[key]}"


def handlers_of(code, ledger, patched=None):
    """With *patched*, only new workflows get that code."""
    handlers = {}
    newer = patched and (_agent(patched, ledger, handlers), patched.agent)
    usual = _agent(code, ledger, handlers), code.agent

    @task("chat")
    async def chat() -> None:
        context, history = Context.current(), []
        agent, options = newer if newer and await context.patched("newer") else usual
        while (text := await context.signal("message", timeout=ledger.patience)) != "bye":
            limits = UsageLimits(request_limit=options["request_limit"])
            try:
                result = await agent.run(
                    text, message_history=history, usage_limits=limits, timeout=options["timeout"]
                )
            except AgentRunError as error:
                ledger.on_end(text, type(error).__name__, None)
            else:
                history = result.all_messages()
                ledger.on_end(text, result.output, result.usage.requests)

    return handlers | {"chat": chat}


class OwnToolset(AbstractToolset):
    id = None

    def __init__(self, tools):
        self._inner = FunctionToolset(tools)

    async def get_tools(self, ctx):
        found = await self._inner.get_tools(ctx)
        return {name: replace(each, toolset=self) for name, each in found.items()}

    async def call_tool(self, name, tool_args, ctx, tool):
        return await self._inner.call_tool(name, tool_args, ctx, tool)


def _agent(code, ledger, handlers):
    options, tools, own = code.agent, [], []
    for role, spec in code.tools.items():
        child = handlers[role] = _child(role, spec, ledger)
        if spec["exists"]:
            (own if spec["kind"] == "own toolset" else tools).append(_tool(spec, child, ledger))

    async def file(ctx: RunContext, text: str) -> str:
        ledger.on_filed(ctx.prompt, text)
        return text

    durability = QuorateDurability(
        stream=options["stream"], approval_timeout=options["approval_timeout"]
    )
    agent = Agent(
        _model(ledger),
        name=options["name"],
        instructions=options["instructions"],
        tools=tools,
        toolsets=[OwnToolset(own)] if own else [],
        output_type=TextOutput(file) if options["files"] else str,
        retries=9,
        capabilities=[durability],
    )

    async def polite(text: str) -> str:
        if text.count("!") < options["politeness"]:
            raise ModelRetry(f"Use {options['politeness']} exclamation marks.")
        return text

    if options["politeness"]:
        agent.output_validator(polite)
    return agent


def _model(ledger):
    async def answer(messages, info):
        said = ledger.on_request(messages, info.function_tools)
        parts = [TextPart(said)] if isinstance(said, str) else [ToolCallPart(*e) for e in said]
        return ModelResponse(parts)

    async def stream(messages, info):
        said = ledger.on_request(messages, info.function_tools)
        if not isinstance(said, str):
            calls = (DeltaToolCall(n, json.dumps(args), tool_call_id=key) for n, args, key in said)
            said = dict(enumerate(calls))
        yield said

    return FunctionModel(answer, stream_function=stream)


def _function(name, spec, kind_of_context, work):
    async def without(ctx, job: str) -> str:
        return await work(ctx, job)

    async def optional(ctx, job: str, reason: str = "") -> str:  # noqa: ARG001
        return await work(ctx, job)

    async def required(ctx, job: str, reason: str) -> str:  # noqa: ARG001
        return await work(ctx, job)

    function = {None: without, "optional": optional, "required": required}[spec["reason"]]
    function.__name__, function.__annotations__["ctx"] = name, kind_of_context
    return function


def _child(role, spec, ledger):
    async def work(context, job):
        if ledger.is_slow(job, spec["kind"] == "slow task"):
            await context.sleep("work", CHILD_SECONDS)
        ledger.on_effect(job, needs_approval=False)
        return spec["receipt"]

    return task(role)(_function(role + spec["suffix"], spec, Context, work))


def _tool(spec, child, ledger):
    kind, is_durable = spec["kind"], spec["kind"] == "durable inner agent"
    raises = spec["approval"] == "raised" and "task" not in kind
    options = {"requires_approval": bool(spec["approval"]) and not raises}
    if "task" in kind:
        return task_tool(child, timeout=spec["timeout"], **options)

    async def decide(messages, _info):
        ledger.on_inner_request(job := messages[0].parts[0].content)
        ledger.on_effect(job, needs_approval=spec["approval"])
        return ModelResponse([TextPart(spec["receipt"])])

    capabilities = [QuorateDurability(stream=False)] * is_durable
    inner = "inner" in kind and Agent(FunctionModel(decide), name="in", capabilities=capabilities)

    async def work(ctx, job):
        if raises and not ctx.tool_call_approved:
            raise ApprovalRequired
        if inner:
            return (await inner.run(job, usage=ctx.usage, usage_limits=ctx.usage_limits)).output
        ledger.on_effect(job, needs_approval=spec["approval"])
        return spec["receipt"]

    function = _function(child.function.__name__, spec, RunContext, work)
    return Tool(
        function, takes_ctx=True, timeout=spec["timeout"], durable=not is_durable, **options
    )
