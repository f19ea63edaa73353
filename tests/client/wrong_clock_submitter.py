"""A submitter that a test runs with a wrong clock: `python -m … URL`.

Each line of its input names a method of `Submitter` and its texts. It prints one line for each.
"""

import asyncio
import sys

from quorate import BlockingClient, Client, Submission
from quorate.client.outbox.rows import new_row


def edit(text):
    return Submission("reindex", text, debounce=600, unique_key="home")


class Submitter:
    def __init__(self, url):
        self.url, self.client = url, BlockingClient(url)

    def submit(self, text):
        return self.client.submit("reindex", text, debounce=600, unique_key="home").id

    def batch(self, *texts):
        return self.client.submit_many(map(edit, texts))[0].id

    def together(self, *texts):
        async def submit_all():
            async with Client(self.url) as client:
                return await asyncio.gather(*(client.submit_many([edit(text)]) for text in texts))

        return asyncio.run(submit_all())[0][0].id

    def row(self, text):
        return new_row(edit(text), self.client._original)[1].submission

    def relay(self, row):
        return self.client.submit_many([Submission.from_json(row)])[0].id


if __name__ == "__main__":
    submitter = Submitter(sys.argv[1])
    for line in sys.stdin:
        name, *texts = line.rstrip("\n").split("\t")
        sys.stdout.write(f"{getattr(submitter, name)(*texts)}\n")
        sys.stdout.flush()
