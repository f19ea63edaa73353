"""A workflow whose steps fail with Quorate's own exceptions. It runs with releases too.

`own_exceptions URL` submits it, waits until it is halfway, and prints its id.
"""

import sys

import quorate
from quorate import BlockingClient, Context, GiveUp, StepFailed, task
from tests.waiting import until


def give_up():
    raise GiveUp("no such card")


@task("fails_at_once", max_attempts=1)
def fails_at_once():
    give_up()


@task("times_out", max_attempts=1)
def times_out(context: Context):
    context.signal("never", timeout=0.1).result()


@task("waits_for_failure", max_attempts=1)
def waits_for_failure():
    fails_at_once.submit().result(timeout=60)


@task("own_exceptions")
def own_exceptions(context: Context):
    def failures():
        for work in (give_up, times_out, waits_for_failure):
            try:
                context.step("work", work).result()
            except StepFailed as failed:
                yield failed.exception_type
        yield context.step("where", lambda: quorate.__file__).result()

    before = list(failures())
    context.signal("go").result()
    return before, list(failures())


if __name__ == "__main__":
    with BlockingClient(sys.argv[1]) as client:
        handle = client.submit("own_exceptions")
        until(lambda: "signal:go#" in str(handle.task().get("blocked_on")))
    sys.stdout.write(handle.id)
