"""What has happened in a conversation stays so after a deployment."""

from dataclasses import dataclass

import pytest
from pydantic_ai import (
    Agent,
    FunctionToolset,
    ModelRetry,
    TextOutput,
    Tool,
    UsageLimits,
    WrapperToolset,
)

from quorate import Context, GiveUp, task
from quorate.pydantic_ai import QuorateDurability, task_tool
from tests.pydantic_ai.chats import Chat, problems_of, results
from tests.pydantic_ai.deployments.programs import OwnToolset
from tests.pydantic_ai.scripted import Script, echo, in_turn

pytestmark = pytest.mark.long

CALL = [("refund", {"order": 7})]
paid = []


@pytest.fixture(autouse=True)
def nothing_paid():
    paid.clear()


def refund(order: int) -> str:
    paid.append(order)
    return "paid"


def with_reason(order: int, reason: str) -> str:
    return refund(order) + reason


def agent_with(script, **options):
    return Agent(script.model, name="bot", capabilities=[QuorateDurability()], **options)


def strict(agent):
    @agent.output_validator
    def polite(text: str) -> str:
        if "please" not in text:
            raise ModelRetry("Say please.")
        return text

    return agent


CHANGES = {
    "parameter": [Tool(with_reason, name="refund")],
    "renamed": [Tool(refund, name="pay_back")],
    "removed": [],
    "approval": [Tool(refund, requires_approval=True)],
    "task": [task_tool(task("refund")(refund))],
}


@pytest.mark.parametrize(
    ("change", "how"),
    [
        pytest.param("parameter", "usual", marks=pytest.mark.slow),
        *((each, how) for each in CHANGES for how in ("plain", "encrypted")),
    ][:-1],  # That task would have to be encrypted.
)
def test_a_call_keeps_its_result_after_its_tool_has_changed(quorate_cluster, change, how):
    script, encrypt = Script(CALL, results, results), how == "encrypted"
    chat = Chat(quorate_cluster, script.agent(refund, encrypt=encrypt), is_plain=how == "plain")

    chat.agent = script.agent(*CHANGES[change], encrypt=encrypt)

    assert chat.problems() == []
    assert (chat.end("again"), paid, len(script.requests)) == (["paid", "paid"], [7], 3)
    assert not chat.handle.task()["warnings"]


def test_a_rejected_call_is_not_made_once_it_would_be_valid(quorate_cluster):
    script = Script(CALL, results, results)
    chat = Chat(quorate_cluster, script.agent(*CHANGES["parameter"]))

    chat.agent = script.agent(refund)

    first, second = chat.end("again")
    assert (paid, second) == ([], first.replace("('reason',)", "['reason']"))


def test_a_denied_call_is_not_made_once_it_needs_no_approval(quorate_cluster):
    script, asked = Script(CALL, results), []
    chat = Chat(quorate_cluster, script.agent(*CHANGES["approval"], on_approval=asked.append))

    chat.agent = script.agent(refund)
    chat.handle.signal(asked[0].signal, False)

    assert (chat.end(), paid) == (["The tool call was denied."], [])


def test_a_new_validator_judges_only_new_answers(quorate_cluster):
    script = Script("no", "never", "yes please")
    chat = Chat(quorate_cluster, script.agent())

    chat.agent = strict(script.agent())

    assert chat.problems() == []
    assert chat.end("again") == ["no", "yes please"]


@pytest.mark.parametrize("change", ["name", "limit"])
def test_a_change_that_would_alter_the_past_stops_as_check_has_said(quorate_cluster, change):
    script = Script(CALL, results)
    chat = Chat(quorate_cluster, script.agent(refund))
    if change == "name":
        chat.agent = script.agent(refund, name="other")
    else:
        chat.options = {"usage_limits": UsageLimits(request_limit=1)}

    (problem,) = chat.problems()
    chat.handle.signal("message", "again")
    error = next(each["error"] for each in chat.handle.watch() if each["error"])

    assert problem.text.startswith("would stop: steps_changed: step 'bot 1/model 2#1'")
    assert problem.text.removeprefix("would stop: ") in error
    assert (paid, len(script.requests)) == ([7], 2)


def test_a_resume_goes_on_after_another_agent_has_raised_an_alert(quorate_cluster):
    agent = Script(in_turn(GiveUp("down"), CALL), results).agent(refund)
    alert = Script(echo).agent(name="alert")

    @task("alerting")
    async def alerting(context: Context) -> str:
        try:
            return (await agent.run("hello")).output
        except Exception:
            with context.compensating(False):
                await alert.run("help")
            raise

    quorate_cluster.serve(alerting)
    handle = alerting.submit()
    quorate_cluster.run_until_idle(raise_failures=False)
    handle.resume()

    assert (handle.result(timeout=30), paid) == ("paid", [7])


def test_check_replays_a_handler_without_a_context(quorate_cluster):
    agent = Script(CALL, results).agent(*CHANGES["approval"])

    @task("settle")
    async def settle() -> str:
        return (await agent.run("hello")).output

    quorate_cluster.serve(settle)
    handle = settle.submit()
    quorate_cluster.run_until_idle()

    assert problems_of(settle, handle) == []


def test_check_runs_no_handler_that_has_no_way_to_steps(quorate_cluster):
    class Library:
        async def wait(self):
            await Context.current().sleep("wait", 100)

    library = Library()

    async def waiting() -> None:
        await library.wait()

    quorate_cluster.serve(handler := task("work")(waiting))
    handle = handler.submit()
    quorate_cluster.run_until_idle()

    assert problems_of(handler, handle) == []
    (problem,) = problems_of(task("work")(lambda: refund(7)), handle)
    assert (problem.kind, paid) == ("repeats", [])


def test_a_toolset_of_ones_own_has_its_effect_once(quorate_cluster):
    script = Script(CALL, *[results] * 4)
    chat = Chat(quorate_cluster, agent_with(script, toolsets=[OwnToolset([refund])]))

    assert (chat.end("a", "b", "c"), paid) == (["paid"] * 4, [7])
    assert not chat.handle.task()["warnings"]


def test_a_toolset_of_ones_own_may_make_steps(quorate_cluster):
    async def stepping(order: int) -> str:
        return await Context.current().step("refund", refund, order)

    toolset = OwnToolset([Tool(stepping, name="refund")])
    chat = Chat(quorate_cluster, agent_with(Script(CALL, results), toolsets=[toolset]))

    assert (chat.end(), paid) == (["paid"], [7])
    assert "durable=False" in chat.handle.task()["warnings"][0]


def test_a_wrapper_that_makes_the_call_itself_gets_a_warning(quorate_cluster):
    class Direct(WrapperToolset):
        async def call_tool(self, _name, tool_args, _ctx, _tool):
            return refund(**tool_args)

    toolset = Direct(FunctionToolset([refund], id="shop"))
    chat = Chat(quorate_cluster, agent_with(Script(CALL, results), toolsets=[toolset]))

    assert "'refund' is no step" in chat.handle.task()["warnings"][0]


@dataclass
class Receipt:
    state: str


def test_an_output_function_has_its_effect_once(quorate_cluster):
    def settle(order: int) -> Receipt:
        if not order:
            raise ModelRetry("Which order?")
        return Receipt(refund(order))

    script = Script(*([("final_result", {"order": each})] for each in (0, 7, 8)))
    chat = Chat(quorate_cluster, agent_with(script, output_type=settle))

    assert (chat.end("again"), paid) == (["Receipt(state='paid')"] * 2, [7, 8])
    assert not chat.handle.task()["warnings"]


def test_an_output_function_whose_result_cannot_be_saved_gets_a_warning(quorate_cluster):
    def parse(text: str):
        return range(int(text))

    chat = Chat(quorate_cluster, agent_with(Script("3"), output_type=TextOutput(parse)))

    assert chat.end() == ["range(0, 3)"]
    assert "runs again in each replay" in chat.handle.task()["warnings"][0]


def test_an_output_function_hands_over_to_an_agent_with_approvals(quorate_cluster):
    asked = []
    cashier = Script(CALL, results).agent(*CHANGES["approval"], on_approval=asked.append)

    async def hand_over(text: str) -> str:
        return (await cashier.run(text)).output

    chat = Chat(quorate_cluster, agent_with(Script(echo), output_type=TextOutput(hand_over)))
    chat.handle.signal(asked[0].signal, True)

    assert (chat.end(), paid) == (["paid"], [7])


def test_rejected_text_is_not_emitted(start):
    handle = start(strict(Script("go away", "come in please").agent()))

    assert handle.result(timeout=30) == "".join(handle.output()) == "come in please"


def test_after_exhausted_validation_the_error_names_the_step_to_resume(start, quorate_cluster):
    handle = start(strict(Script(CALL, "no", in_turn("no", "please")).agent(refund)))
    quorate_cluster.run_until_idle(raise_failures=False)
    failed = handle.task()

    assert (failed["status"], failed["attempts"]) == ("failed", 1)
    assert "resume ID --from STEP --new-keys` with 'bot 1/model 3#1'" in failed["error"]
    handle.resume(from_step="bot 1/model 3#1", keep_keys=False)
    assert (handle.result(timeout=30), paid) == ("please", [7])


def test_a_mended_validator_accepts_the_saved_answer_of_a_dead_letter(quorate_cluster):
    script = Script("no", "never")
    agents = [strict(script.agent())]

    @task("picky")
    async def picky() -> str:
        return (await agents[-1].run("hello")).output

    quorate_cluster.serve(picky)
    handle = picky.submit()
    quorate_cluster.run_until_idle(raise_failures=False)
    agents.append(script.agent())

    assert problems_of(picky, handle) == []
    handle.resume()
    assert (handle.result(timeout=30), len(script.requests)) == ("never", 2)


def pay_for(text: str) -> str:
    return refund(int(text))


async def test_a_test_with_its_own_context_streams_twice_through_an_output_function():
    agent = agent_with(Script(echo), output_type=TextOutput(pay_for))

    @task("tested")
    async def tested(_context: Context) -> None:
        for order in "78":
            async with agent.run_stream(order) as run:
                await run.get_output()

    await tested(Context())

    assert paid == [7, 8]


def test_run_stream_and_iter_call_an_output_function_once(quorate_cluster):
    agent = agent_with(Script(echo), output_type=TextOutput(pay_for))

    @task("ways")
    async def ways(context: Context) -> list[str]:
        async with agent.run_stream("7", timeout=600) as streamed:
            first = await streamed.get_output()
        async with agent.iter("8", timeout=600) as run:
            async for _node in run:
                await context.step("own", int)
        return [first, run.result.output]

    quorate_cluster.serve(ways, replay=True)
    handle = ways.submit()

    assert (handle.result(timeout=30), paid) == (["paid"] * 2, [7, 8])
    assert list(handle.output()) == ["7", "8"]
