"""Modules have moved since 0.6.0, but the stored names of our exceptions are the same."""

import pickle

import pytest
from celery import Celery
from kombu.exceptions import ContentDisallowed

from quorate import Client, Context, GiveUp, StepFailed, task
from quorate.base import errors
from quorate.base.backups import snapshot_frames
from quorate.exception_names import current_name, released_name
from quorate.runtime.child_process import QUORATE
from tests.upgrade import own_exceptions
from tests.upgrade.conftest import install, with_releases
from tests.upgrade.released import output_of, program

STORED = [
    "quorate.node.worker.context.GiveUp",
    "quorate.node.worker.steps.errors.SignalTimeout",
    "quorate.gateway.client.errors.TaskFailed",
]


def test_a_worker_stores_our_exceptions_under_their_released_names(quorate_cluster):
    @task("giving_up")
    def giving_up(context: Context):
        with pytest.raises(StepFailed) as failed:
            context.step("work", own_exceptions.give_up).result()
        return failed.value.exception_type

    quorate_cluster.serve(giving_up)

    assert giving_up.submit().result(timeout=60) == STORED[0]


@pytest.mark.long
@with_releases("0.6.0")
async def test_a_workflow_with_failed_steps_goes_on_after_an_upgrade(start_released, released_root):
    cluster = await start_released(nodes=1, modules=(own_exceptions.__name__,))
    task_id = await output_of(program(released_root, own_exceptions.__name__), cluster.urls[0])
    await cluster.stop()
    await install(cluster, QUORATE, "node1")
    await cluster.start_worker("new")

    async with Client(cluster.urls) as client:
        await client.signal(task_id, "go")
        halves = await client.handle(task_id).result(timeout=60)

    assert [names for *names, _source in halves] == [STORED, STORED]
    assert [source.startswith(str(released_root)) for *_, source in halves] == [True, False]


def test_celery_stores_and_reads_our_exceptions_under_their_released_names():
    backend = Celery(backend="quorate://127.0.0.1:1", set_as_current=False).backend

    stored = backend.prepare_exception(GiveUp("no such card"))

    assert f"{stored['exc_module']}.{stored['exc_type']}" == STORED[0]
    assert type(backend.exception_to_python(stored)) is GiveUp


def backend_for_pickles(accepted="pickle"):
    app = Celery(backend="quorate://127.0.0.1:1", set_as_current=False)
    app.conf.update(result_serializer="pickle", accept_content=[accepted])
    return app.backend


def test_celery_reads_the_pickle_of_an_error_that_has_moved_only_if_it_accepts_pickles():
    pickled = pickle.dumps(errors.NoQuorum("no leader"), protocol=2)
    released = pickled.replace(b"quorate.base.errors", b"quorate.cluster.errors")

    assert repr(backend_for_pickles().decode(released)) == "NoQuorum('no leader')"
    with pytest.raises(ContentDisallowed):
        backend_for_pickles(accepted="json").decode(released)


@pytest.mark.parametrize(
    ("module", "released"),
    [(errors, "quorate.cluster.errors"), (snapshot_frames, "quorate.cluster.snapshots.file")],
)
def test_the_exceptions_of_the_base_are_stored_under_their_released_names(module, released):
    classes = [each for each in vars(module).values() if isinstance(each, type)]
    names = [each.__name__ for each in classes if issubclass(each, Exception)]

    stored = [released_name(f"{module.__name__}.{name}") for name in names]

    assert stored == [f"{released}.{name}" for name in names] != []
    assert [current_name(name) for name in stored] == [f"{module.__name__}.{n}" for n in names]
