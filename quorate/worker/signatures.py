"""What `@task` learns from a function's definition: its task type, and which parameters get data.

Only `annotations_for` may import for an annotation: `@task` runs while its module is imported.
"""

from __future__ import annotations

import inspect
import re
import sys
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from inspect import Parameter
from pathlib import Path
from types import GenericAlias, NoneType, SimpleNamespace, UnionType
from typing import (
    Any,
    ForwardRef,
    Literal,
    ParamSpecArgs,
    ParamSpecKwargs,
    TypeVarTuple,
    Union,
    get_args,
    get_origin,
    get_type_hints,
)

from quorate.conversion.annotations import Annotation, annotations_of, signature_of
from quorate.conversion.hints import module_of
from quorate.runtime.mistakes import warn
from quorate.worker.context import Context

_CONTEXT_NAMES = ("context", "ctx", "_", "_context", "_ctx")
_CONTEXT_WORD = re.compile(r"\bContext\b")
_INSTANCE_NAMES = ("self", "cls")
_VARIADIC = {Parameter.VAR_POSITIONAL, Parameter.VAR_KEYWORD}
_ANYTHING = re.compile(r"(\w+\.)*(Any|object)")
_MAIN_MODULES = ("__main__", "__mp_main__")  # The second is the first, in multiprocessing's child.


def default_name(function: Callable[..., Any]) -> str:
    """Return the task type of a handler that has no name: `module.function`.

    Raises:
        TypeError: no other program could name the function in this way.
    """
    name = getattr(function, "__qualname__", None)
    if name is None or "<" in name:
        if _hides_parameters(function):
            raise TypeError(
                f"{name!r} hides the name and the parameters of the function that it wraps: give it"
                ' @functools.wraps. If you cannot, write @task("name", context=False)'
            )
        hint = ". If it is a decorator's wrapper, give it @functools.wraps instead"
        raise TypeError(
            f"{name or function!r} is not a function at the top level of a module, so its task type"
            f' needs a name: write @task("name"){hint if _hides_function(function) else ""}'
        )
    return f"{_import_name(function.__module__)}.{name}"


def takes_context(signature: inspect.Signature) -> bool:
    """Whether the first parameter gets the context, unless `context=` says it."""
    first = _first_positional(signature)
    return first is not None and (
        first.name in _CONTEXT_NAMES or bool(_CONTEXT_WORD.search(_text_of(first.annotation)))
    )


def is_first_vague(signature: inspect.Signature) -> bool:
    """Whether the first parameter's annotation, if it has one, would also suit the context."""
    if (first := _first_positional(signature)) is None:
        return False
    text = "Any" if first.annotation is first.empty else _text_of(first.annotation)
    return "Context" in text or bool(_ANYTHING.fullmatch(text))


def all_have_names(parameters: Iterable[Parameter]) -> bool:
    """Whether a call can pass each of the parameters by its name."""
    return all(p.kind in (p.POSITIONAL_OR_KEYWORD, p.KEYWORD_ONLY) for p in parameters)


def check_definition(name: str, function: Callable[..., Any]) -> None:
    """Warn of a method, and of a `Context` that is not the first parameter.

    Raises:
        TypeError: a decorator hides the parameters, which may be the context or `Encrypted`. Or the
            first parameter looks like the context, but its annotation excludes that.
    """
    parameters = signature_of(function).parameters
    if _hides_parameters(function):
        raise TypeError(
            f"the handler of {name!r} is {function.__qualname__}, which hides the parameters and"
            " types of the function that it wraps: give it @functools.wraps. If you cannot, write"
            " @task(context=False) or @task(context=True)"
        )
    owner = getattr(function, "__qualname__", "").rpartition(".")[0]
    first = next(iter(parameters), None)
    if first in _INSTANCE_NAMES and owner and not owner.endswith(">"):
        warn(
            f"the handler of {name!r} is a method, but a task has no instance of {owner} to pass as"
            f" {first!r}: write a function that calls the method, or use a bound method, as in"
            f' task("name")({owner}().{function.__name__})'
        )
    else:
        _check_annotations(name, function)


def check_dependencies(name: str, function: Callable[..., Any]) -> None:
    """Raise `TypeError` for a default such as FastAPI's `Depends(…)`, which nothing resolves."""
    if hasattr(function, "__wrapped__"):  # Its decorator may.
        return
    for parameter in signature_of(function).parameters.values():
        if (kind := type(parameter.default).__name__) in ("Depends", "Security"):
            raise TypeError(
                f"{name}: a worker does not resolve {parameter.name}={kind}(…). Remove the"
                " parameter, and get the value from a @resource with context.get"
            )


def check_wrapping_object(function: Callable[..., Any]) -> None:
    """Raise `TypeError` for an object that hides a function, as that of `async_to_sync` does."""
    if hasattr(function, "__qualname__") or hasattr(function, "__wrapped__"):
        return
    inner = next(filter(inspect.isroutine, getattr(function, "__dict__", {}).values()), None)
    if inner is None:
        return
    with suppress(ValueError):  # Some Pythons find no signature for an object with `__get__`.
        if {p.kind for p in signature_of(function).parameters.values()} != _VARIADIC:
            return
    advice = "put @task on a new function that has the same parameters and calls the decorated one"
    if inspect.iscoroutinefunction(inner):
        advice = f"put @task directly on the `async def`, which a worker can run, or {advice}"
    raise TypeError(
        f"{type(function).__name__} hides the parameters of the function that it wraps: {advice}"
    )


def wrapper_signature(function: Callable[..., Any]) -> inspect.Signature | None:
    """The parameters of the outermost decorator's wrapper, if there is one."""
    if not hasattr(function, "__wrapped__"):
        return None
    try:
        return signature_of(function, follow_wrapped=False)
    except ValueError:  # It is written in C, as that of `functools.cache` is.
        return inspect.signature(lambda *_args, **_kwargs: None)


def advice_for_decorated(function: Callable[..., Any]) -> str:
    """Text to append if a call does not fit. `functools.wraps` shows the inner parameters."""
    if not hasattr(function, "__wrapped__"):
        return ""
    return (
        ". If a decorator supplies or takes an argument, put @task on a new function that has the"
        " caller's parameters and calls the decorated one"
    )


def annotations_for(
    name: str, function: Callable[..., Any], parameters: Sequence[Parameter]
) -> dict[str, Annotation]:
    """As `annotations_of`, but `*args: T` is a `list[T]`, and `**kwargs: T` a `dict[str, T]`."""
    annotations = annotations_of(name, function, parameters)
    for parameter in parameters:
        if parameter.kind in _VARIADIC:
            stars = "*" if parameter.kind is parameter.VAR_POSITIONAL else "**"
            owner = f"the parameter '{stars}{parameter.name}' of {name!r}"
            hint = _container_of(annotations[parameter.name].declared, stars)
            annotations[parameter.name] = Annotation(hint, owner=owner)
    return annotations


def _check_annotations(name: str, function: Callable[..., Any]) -> None:
    signature = signature_of(function)
    has_context = takes_context(signature)
    for index, param in enumerate(signature.parameters.values()):
        text = _text_of(param.annotation)
        if has_context and index == 0 and _is_for_data(param, function):
            raise TypeError(
                f"{name}: the parameter {param.name!r} would get the context, but is annotated"
                f" {text}. If it is for data, write @task(context=False); if not, annotate it with"
                " quorate.Context"
            )
        if not has_context and _CONTEXT_WORD.search(text) and not _is_for_data(param, function):
            warn(
                f"{name}: the parameter {param.name!r} does not get the context: make it the"
                " first positional parameter. If it needs none, write @task(context=False)"
            )


def _first_positional(signature: inspect.Signature) -> Parameter | None:
    first = next(iter(signature.parameters.values()), None)
    return None if first is None or first.kind in (first.KEYWORD_ONLY, *_VARIADIC) else first


def _is_for_data(parameter: Parameter, function: Callable[..., Any]) -> bool:
    kinds = _kinds_of(parameter.annotation, function)
    return bool(kinds) and all(map(_excludes_context, kinds))


def _kinds_of(annotation: object, function: Callable[..., Any]) -> list[Any]:
    """The types that an annotation admits, except None. Empty if it cannot be evaluated yet."""
    holder = SimpleNamespace(__annotations__={"it": annotation})
    try:
        hint = get_type_hints(holder, module_of(function))["it"]
    except Exception:  # noqa: BLE001 - An annotation may be any expression.
        return []
    options = get_args(hint) if get_origin(hint) in (Union, UnionType) else (hint,)
    bases = (getattr(option, "__supertype__", option) for option in options)  # Those of a NewType.
    return [get_origin(base) or base for base in bases if base is not NoneType]


def _excludes_context(kind: Any) -> bool:
    """Whether a `Context` is certainly no value of this type."""
    if not isinstance(kind, type):
        return kind is Literal
    is_open = kind in (Any, object, Parameter.empty) or getattr(kind, "_is_protocol", False)
    return not (is_open or issubclass(kind, Context))


def _container_of(hint: Any, stars: str) -> Any:
    """The type of all of `*args` or `**kwargs`, from the *hint* with which they are annotated."""
    if getattr(get_origin(hint), "_name", None) == "Unpack":  # Also that of typing_extensions.
        (hint,) = get_args(hint)
        if not isinstance(hint, TypeVarTuple):
            return hint
    if hint is Parameter.empty or isinstance(hint, ParamSpecArgs | ParamSpecKwargs | TypeVarTuple):
        hint = Any
    return GenericAlias(list, hint) if stars == "*" else GenericAlias(dict, (str, hint))


def _hides_parameters(function: Callable[..., Any]) -> bool:
    if not _hides_function(function):
        return False
    return {p.kind for p in signature_of(function).parameters.values()} >= _VARIADIC


def _hides_function(function: Callable[..., Any]) -> bool:
    """Whether this looks like the wrapper of a decorator without `functools.wraps`."""
    for cell in getattr(inspect.unwrap(function), "__closure__", None) or ():
        with suppress(ValueError):  # The variable has no value yet.
            if inspect.isroutine(cell.cell_contents):
                return True
    return False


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
