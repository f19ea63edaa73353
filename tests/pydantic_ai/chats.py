"""A chat on the test cluster, whose agent a test can replace while it waits."""

import asyncio

from pydantic_ai import AgentRunError

from quorate import Client, Context, task
from quorate.cli.checking.findings import LEVELS
from quorate.cli.checking.judging import judge_steps
from quorate.cli.checking.local_run import Program
from quorate.cli.checking.saved_tasks import read_task
from quorate.pydantic_ai import Output


class Chat:
    """It has answered its first message. Its result has each answer, or the name of its error."""

    def __init__(self, cluster, agent, *others, is_plain=False, **options):
        self.agent, self.options, self._cluster = agent, options, cluster

        async def chat(context: Context) -> list:
            text, history, answers = "hello", [], []
            while text:
                try:
                    result = await self.agent.run(text, message_history=history, **self.options)
                    history = result.all_messages()
                    answers.append(str(result.output))
                except AgentRunError as error:
                    answers.append(type(error).__name__)
                text = await context.signal("message")
            return answers

        def plain(context: Context) -> list:
            return asyncio.run(chat(context))

        self._handler = task("chat", output=Output)(plain if is_plain else chat)
        cluster.serve(self._handler, *others)
        self.handle = self._handler.submit()
        cluster.run_until_idle()

    def say(self, text):
        self.handle.signal("message", text)
        self._cluster.run_until_idle(raise_failures=False)

    def end(self, *texts):
        for text in (*texts, None):
            self.say(text)
        assert self.handle.task()["status"] == "completed", self.handle.task()["error"]
        return self.handle.result()

    def findings(self):
        return findings_of(self._handler, self.handle)

    def problems(self):
        return problems_of(self._handler, self.handle)


def problems_of(handler, handle):
    """What `quorate check` reports as problems."""
    return [each for each in findings_of(handler, handle) if LEVELS[each.kind] != "note"]


def findings_of(handler, handle):
    async def check():
        async with Client() as client:
            saved = await read_task(client, handle.id)
        return (await judge_steps(Program({handler.name: handler}), saved))[0]

    return asyncio.run(check())


def results(messages):
    """A turn that lists the results of all tools so far."""
    parts = (part for each in messages for part in each.parts if part.part_kind == "tool-return")
    return ", ".join(str(each.content) for each in parts)
