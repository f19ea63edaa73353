"""Makes the tests use a temporary database. The application reads its URL when it is imported."""

import os
import tempfile

folder = tempfile.TemporaryDirectory()
os.environ["NEWSLETTER_DATABASE"] = f"sqlite:///{folder.name}/test.db"


def pytest_unconfigure():
    folder.cleanup()
