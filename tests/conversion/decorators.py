"""A decorator in a module that lacks the names of the annotations."""

from functools import wraps


def logged(function):
    @wraps(function)
    def wrapper(*args, **kwargs):
        return function(*args, **kwargs)

    return wrapper
