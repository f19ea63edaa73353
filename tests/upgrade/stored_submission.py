"""Submits a stored submission, as the relay of an outbox does: `stored_submission URL TEXT`."""

import sys

from quorate import BlockingClient, Submission

if __name__ == "__main__":
    with BlockingClient(sys.argv[1]) as client:
        client.submit_many([Submission.from_json(sys.argv[2])])
