"""The rules of messages, as simply as they can be written. It imports nothing from the product."""

from dataclasses import dataclass, field


@dataclass(eq=False)
class Task:
    status: str = "unfinished"
    inbox: list = field(default_factory=list)  # The name and the text of each message.
    hand_overs: int = 0


class Reference:
    """Equal tasks, in the order of their submission."""

    def __init__(self):
        self.tasks = []
        self._keys = set()

    def send(self, name, text, key):
        if (name, key) not in self._keys:
            self._keys.add((name, key))
            self._deliver([(name, text)], 1)

    def restart(self, task, read):
        task.inbox = _unread(task, read)

    def complete(self, task, read):
        was_cancelled, task.status = task.status == "cancelling", "completed"
        unread = _unread(task, read)
        if unread and task.hand_overs and not was_cancelled:
            task.inbox = [each for each in task.inbox if each not in unread]
            self._deliver(unread, min(task.hand_overs, len(unread)) - 1)

    def _deliver(self, messages, hand_overs):
        if not any(task.status == "unfinished" for task in self.tasks):
            self.tasks.append(Task())
        task = [task for task in self.tasks if task.status == "unfinished"][-1]
        task.inbox += messages
        task.hand_overs += hand_overs


def _unread(task, read):
    names = [name for name, _ in task.inbox]
    return [
        each for at, each in enumerate(task.inbox) if names[:at].count(each[0]) >= read[each[0]]
    ]
