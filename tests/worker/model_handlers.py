"""A model that only a handler's process needs, and resources that are opened for their effects."""

import os

from quorate import resource, task
from tests.worker.surrounded_handlers import note


@resource
def download():
    os.environ["MODEL_WEIGHTS"] = "downloaded"
    yield


@resource
def model():
    note(os.getpid())
    yield os.environ["MODEL_WEIGHTS"]
    note("closed")


@resource
def monitor():
    yield


@task("model.predict", process=True)
def predict(context):
    return [context.get(model), os.getpid()]
