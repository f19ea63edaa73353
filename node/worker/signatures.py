"""What `@task` learns from a function's definition: its task type, and which parameters get data.

It converts no annotation to a type, because the function's module is still being imported.
"""

from __future__ import annotations

import inspect
import re
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any, ForwardRef

_CONTEXT_NAMES = ("context", "ctx")
_ANYTHING = re.compile(r"(\w+\.)*(Any|object)")
_MAIN_MODULES = ("__main__", "__mp_main__")  # The second is the first, in multiprocessing's child.


def default_name(function: Callable[..., Any]) -> str:
    """Return the task type of a handler that has no name: `module.function`.

    Raises:
        TypeError: no other program could name the function in this way.
    """
    name = getattr(function, "__qualname__", None)
    if name is None or "<" in name:
        raise TypeError(
            f"{name or function!r} is not a function at the top level of a module, so its task type"
            ' needs a name: write @task("name")'
        )
    return f"{_import_name(function.__module__)}.{name}"


def takes_context(signature: inspect.Signature) -> bool:
    """Whether the first parameter is the context. It is, unless it is clearly meant for data."""
    first = next(iter(signature.parameters.values()), None)
    if first is None or first.kind is first.KEYWORD_ONLY:
        return False
    if first.annotation is first.empty or first.name in _CONTEXT_NAMES or first.name[0] == "_":
        return True
    text = _text_of(first.annotation)
    return "Context" in text or _ANYTHING.fullmatch(text) is not None


def data_parameters(
    name: str, signature: inspect.Signature, *, has_context: bool
) -> tuple[inspect.Parameter, ...]:
    """Return the parameters that get the task's data.

    Raises:
        TypeError: a worker could not call the function.
    """
    parameters = tuple(signature.parameters.values())
    if has_context and not parameters:
        raise TypeError(
            f"the handler of {name!r} has no parameters: the first one must be the context"
        )
    if any(each.kind in (each.VAR_POSITIONAL, each.VAR_KEYWORD) for each in parameters):
        raise TypeError(f"the handler of {name!r} has * or ** parameters: name each one")
    parameters = parameters[1:] if has_context else parameters
    if any(each.kind is each.POSITIONAL_ONLY for each in parameters):
        raise TypeError(f"the handler of {name!r} has positional-only parameters")
    return parameters


def main_parameter(parameters: tuple[inspect.Parameter, ...]) -> str | None:
    """The name of the only required parameter, or of the first one if all have defaults."""
    required = [each for each in parameters if each.default is each.empty] or parameters[:1]
    return required[0].name if len(required) == 1 else None


def _text_of(annotation: object) -> str:
    if isinstance(annotation, ForwardRef):
        annotation = annotation.__forward_arg__
    if isinstance(annotation, str):
        return annotation.strip("'\" ")
    # Include the base classes, so that a subclass of `Context` counts whatever its name.
    if isinstance(annotation, type) and any(c.__name__ == "Context" for c in annotation.__mro__):
        return "Context"
    return inspect.formatannotation(annotation)


def _import_name(module_name: str) -> str:
    """The name by which a worker imports the module, even if it runs as a script here."""
    if module_name not in _MAIN_MODULES:
        return module_name
    module = sys.modules.get(module_name)
    if spec := getattr(module, "__spec__", None):  # It was started with `python -m`.
        return str(spec.name)
    file = getattr(module, "__file__", None)
    if file is None or file.startswith("<"):  # An interactive session, or standard input.
        return "__main__"
    path = Path(file).absolute()
    parts = [] if path.stem == "__init__" else [path.stem]
    for folder in path.parents:
        if not (folder / "__init__.py").is_file():
            break
        parts.insert(0, folder.name)
    return ".".join(parts)
