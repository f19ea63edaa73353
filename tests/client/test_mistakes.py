"""A misspelt option is reported where it is written, with the name that was probably meant."""

from __future__ import annotations

import re

import pytest

from quorate import BlockingClient, Client, Context, Queue, Submission, configure, schedule, task
from quorate.client.submissions import submission_of


@task("resize")
def resize(width: int, height: int = 1) -> None: ...


@pytest.mark.parametrize(
    "mistake", [lambda: resize.using(priorty=1), lambda: Submission("resize", 1, priorty=1)]
)
def test_an_unknown_option_of_a_submission_warns_at_its_line(mistake):
    with pytest.warns(UserWarning, match="priorty") as warned:
        mistake()

    (warning,) = warned
    assert (warning.filename, warning.lineno) == (__file__, mistake.__code__.co_firstlineno)
    assert str(warning.message) == (
        "unknown options for task type 'resize': priorty. Did you mean 'priority'?"
    )


def test_a_handler_warns_once_and_keeps_the_option_for_the_node_to_refuse():
    with pytest.warns(UserWarning, match="'resize': colour$"):
        misspelt = resize.using(colour="red")

    stored = misspelt.submission(1).to_json()

    assert Submission.from_json(stored).body()["colour"] == "red"


def test_data_by_keyword_are_no_mistake():
    assert Submission("resize", data=3).body()["data"] == 3


@pytest.mark.parametrize(
    ("mistake", "advice"),
    [
        (lambda: task(max_attemps=1, proces=True), "Did you mean 'max_attempts' and 'process'?"),
        (lambda: task(delay=1), "set it with `using(delay=…)`"),
        (lambda: schedule(evry=5), "Did you mean 'every'?"),
        (lambda: Queue("a", concurrency=1), "Did you mean 'max_concurrency'?"),
        (lambda: configure(tokn="a"), "Did you mean 'token'?"),
        (lambda: Context().step("a", int).using(timout=1), "Did you mean 'timeout'?"),
        (lambda: resize.submission(1, heigth=2), "Did you mean 'height'?"),
        (lambda: resize.submit(1, priorty=2), "'priority'? Set options with `resize.using(…)`"),
    ],
)
def test_an_error_says_what_was_meant(mistake, advice):
    with pytest.raises(TypeError, match=re.escape(advice)):
        mistake()


@pytest.mark.parametrize(
    ("verb", "ours"),
    [("get", "result"), ("wait_result", "result"), ("ready", "status"), ("revoke", "cancel")],
)
def test_a_handle_names_its_method_for_that_of_another_queue(verb, ours):
    with BlockingClient() as client:
        for handle in (client.handle("a"), Client().handle("a")):
            with pytest.raises(AttributeError, match=rf"no attribute '{verb}': use `{ours}\("):
                getattr(handle, verb)


@pytest.mark.usefixtures("quorate_cluster")
def test_a_handle_takes_its_timeout_by_position():
    handle = resize.submit(1)

    for wait in (handle.result, handle.ended):
        with pytest.raises(TimeoutError, match="after 0 seconds"):
            wait(0)


def test_the_options_of_other_queues_name_ours():
    with pytest.raises(TypeError, match=r"but GiveUp .* For max_retries, write max_attempts"):
        task(max_retries=3, autoretry_for=(OSError,))
    with pytest.warns(UserWarning, match="For countdown, write delay"):
        resize.using(countdown=1)
    with pytest.raises(TypeError, match="For eta, write run_at"):
        resize.submission(eta=1)


def test_arguments_after_the_name_of_a_type_are_explained():
    with pytest.raises(TypeError, match="pass the arguments as one dict"):
        submission_of("add", (1, 2), {})
    with pytest.warns(UserWarning, match="pass the arguments as one dict"):
        submission_of("add", (), {"x": 1})
