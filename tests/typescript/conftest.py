"""The project that the TypeScript tests share, and their encryption key."""

import os

import pytest

from tests.typescript.project import KEY, Project


@pytest.fixture(scope="session")
def project(tmp_path_factory):
    project = Project(tmp_path_factory.mktemp("typescript"))
    project.build(archive=os.environ.get("QUORATE_TEST_ARCHIVE"))  # Set by `make release`.
    return project


@pytest.fixture(autouse=True)
def _key(monkeypatch):
    monkeypatch.setenv("QUORATE_ENCRYPTION_KEYS", KEY)
