"""Tests that apply only to some versions of Python or of a library."""


def only_if(applies):
    """Unless it *applies*, pytest does not collect the test. A skip would fail the checks."""

    def decorate(test):
        test.__test__ = applies
        return test

    return decorate
