"""The model of a generated chat, and the judge of what it sees. It imports nothing from Quorate.

Like a real model, it calls a tool again if the history says that the call has failed.
"""

from collections import Counter, defaultdict


class Ledger:
    request_limit = None  # That of the deployed code.

    def __init__(self, dice, plans):
        self.patience = dice.choice([None, 100_000])  # Without it, a wait saves no step.
        self.faults, self.lines = [], []
        self.decisions = {}  # By job. None while a question is open.
        self.calls = {}  # The jobs of each answer, by message and turn.
        self.endings = {}
        self.actions = 0
        self._dice, self._plans = dice, plans
        self._effects, self._requests = Counter(), Counter()
        self._seen, self._jobs, self._slow = {}, {}, {}
        self._given_up = set()

    def expect(self, condition, fault):
        """An exception would only fail an attempt."""
        if not condition:
            self.faults.append(fault)

    def is_slow(self, job, wanted):
        return self._slow.setdefault(job, wanted)

    def on_request(self, messages, tools):
        """Returns a text, or calls as `(tool, arguments, id)`."""
        message, turn, marks, results = self._read(messages)
        self._count_request(message)
        self.expect((message, turn) not in self.calls, f"turn {turn} of {message} is asked again")
        jobs = self.calls[message, turn] = []
        by_role = {each.name.partition("_")[0]: each for each in tools}
        for planned in self._plans[int(message)]:
            jobs += [e for e in planned if e.split()[0] in by_role and not any(results[e])]
            if jobs:
                return [self._call(e, by_role[e.split()[0]], not results[e]) for e in jobs]
        return f"answer {message}" + "!" * marks

    def on_inner_request(self, job):
        self._count_request(_message_of(job))

    def on_effect(self, job, *, needs_approval):
        self._act(_message_of(job), job)
        self._effects[job] += 1
        self.expect(self._effects[job] == 1, f"repeated effect: {job}")
        is_allowed = self.decisions.get(job, not needs_approval) and job not in self._given_up
        self.expect(is_allowed, f"forbidden effect: {job}")

    def on_filed(self, message, text):
        self._act(message, f"filing {text}")
        self._effects[text] += 1
        self.expect(self._effects[text] == 1, f"repeated effect: filing {text}")

    def on_end(self, message, outcome, requests):
        """Each replay reports this again."""
        first = self.endings.setdefault(message, outcome)
        self.expect(outcome == first, f"message {message} ended with {first}, and now {outcome}")
        made = self._requests[message]
        self.expect(requests in (None, made), f"the usage has {requests} of {made} requests")

    def _act(self, message, what):
        self.actions += 1
        self.lines.append(f"  {what}")
        self.expect(message not in self.endings, f"{what} after the end of message {message}")

    def _count_request(self, message):
        self._act(message, "a request")
        self._requests[message] += 1
        self.expect(self._requests[message] <= self.request_limit, "a request beyond the limit")

    def _call(self, job, tool, is_first):
        arguments = {"job": job}
        is_sloppy = is_first and self._dice.random() < 0.4
        if "reason" in tool.parameters_json_schema["required"] and not is_sloppy:
            arguments["reason"] = "asked"
        self._jobs[key := f"call-{len(self._jobs)}"] = job
        self.decisions.pop(job, None)
        self.lines.append(f"    {key} {tool.name} {arguments}")
        return tool.name, arguments, key

    def _read(self, messages):
        """Returns the newest message, its turn, its rejected texts, and which calls are final."""
        message, turn, marks, results = None, 1, 0, defaultdict(list)
        for each in messages:
            turn += each.kind == "response"
            for part in each.parts:
                if part.part_kind == "user-prompt" and part.content.isdecimal():
                    message, turn, marks = part.content, 1, 0
                elif part.part_kind == "text":
                    marks += 1
                elif part.part_kind == "tool-return":
                    results[self._jobs[part.tool_call_id]].append(self._judge(part))
        return message, turn, marks, results

    def _judge(self, result):
        key, text = result.tool_call_id, f"{result.outcome}: {result.model_response_str()}"
        job, first = self._jobs[key], self._seen.setdefault(key, text)
        self.expect(text == first, f"the result of {key} was {first!r}, and is now {text!r}")
        if result.outcome == "success":
            self.expect(self._effects[job], f"missing effect: {job}")
        elif result.outcome == "denied" or "Timed out" in text:
            self._given_up.add(job)
            self.expect(not self._effects[job], f"{job} is done, but the model reads {text!r}")
            is_approved = result.outcome == "denied" and self.decisions.get(job)
            self.expect(not is_approved, f"missing effect: {job} was approved")
        else:
            is_newest = key == [each for each, its in self._jobs.items() if its == job][-1]
            self.expect(not (is_newest and self._effects[job]), f"{job} is done, but {text!r}")
            return False
        return True


def _message_of(job):
    return job.split()[1].partition(".")[0]
