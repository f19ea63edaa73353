"""Finds what programs can use in a version of Quorate, and what they need of a later version.

    python -m tests.upgrade.public_names < NAMES    # describe these names, if they exist

It also runs with the last release, so it must not import a module of Quorate by its name.
In `quorate:Client.events.return.close`, `return` stands for what the function returns.
"""

import ast
import importlib
import inspect
import json
import os
import re
import sys
from collections import deque
from dataclasses import is_dataclass
from functools import cache
from pathlib import Path

RECORD = Path(__file__).with_suffix(".json")  # `tests/fixtures/make_names.py` writes it.
PACKAGE = r"quorate(?:\.[a-z_]+)*"
PUBLIC = re.compile(r"[^_]\w*|__(a?(enter|exit|iter|next)|await|call|contains|len|\w+item)__")
BY_NAME = (inspect.Parameter.POSITIONAL_OR_KEYWORD, inspect.Parameter.KEYWORD_ONLY)
ATTRIBUTE = object()  # Stands for any member that is not a method.


def prepare():
    """Make this process able to import and inspect each module."""
    import django.conf  # noqa: PLC0415 - The process of the tests does not need it.

    os.environ["QUORATE_INTERPRETED"] = "1"
    django.conf.settings.configure(INSTALLED_APPS=["quorate.django"])
    django.setup()


def is_ours(value):
    return bool(re.fullmatch(PACKAGE, getattr(value, "__module__", None) or ""))


def with_members(names):
    """Yield each name and its value. A value with several names has its members under the first."""
    waiting, seen = deque((name, resolve(name)) for name in names), set()
    while waiting:
        name, value = waiting.popleft()
        if not name.endswith(".return"):
            yield name, value
        # The methods of integrations return our private classes to their frameworks.
        has_result = inspect.isfunction(value) and name.startswith("quorate:")
        if (inspect.isclass(value) or has_result) and value not in seen:
            waiting += [(f"{name}.{key}", each) for key, each in members(value).items()]
            seen.add(value)


def resolve(name):
    module, _, path = name.partition(":")
    first, *others = path.split(".")
    value = getattr(importlib.import_module(module), first)
    for each in others:
        value = members(value).get(each) or getattr(value, each)
    return value


@cache
def members(value):
    """The public members of a class, without those from other libraries, or a function's result."""
    if not inspect.isclass(value):
        returned = classes_in(value, getattr(value, "__annotations__", {}).get("return"))
        return {"return": returned[0]} if returned else {}
    found = {}
    for base in filter(is_ours, value.__mro__):
        assigned = assigned_in(base.__module__).get(base.__name__, ())
        found |= dict.fromkeys([*inspect.get_annotations(base), *assigned], ATTRIBUTE)
    for base in filter(is_ours, value.__mro__):
        for name, each in vars(base).items():
            if hasattr(value, name):
                is_method = is_ours(each) and inspect.isfunction(getattr(each, "__func__", each))
                found[name] = getattr(value, name) if is_method else ATTRIBUTE
    return {name: found[name] for name in sorted(found) if PUBLIC.fullmatch(name)}


@cache
def assigned_in(module):
    """For each class of *module*, the attributes that its methods assign to `self`."""
    return {
        class_.name: [
            each.attr
            for each in ast.walk(class_)
            if isinstance(each, ast.Attribute)
            and isinstance(each.ctx, ast.Store)
            and ast.unparse(each.value) == "self"
        ]
        for class_ in ast.parse(inspect.getsource(sys.modules[module])).body
        if isinstance(class_, ast.ClassDef)
    }


def classes_in(function, annotation):
    """Our classes in an annotation of *function*, also those imported only for type checkers."""
    module = sys.modules.get(getattr(inspect.unwrap(function), "__module__", None))
    found = []
    for word in re.findall(r"[\w.]+", str(annotation)) if annotation and is_ours(function) else ():
        first, *others = word.split(".")
        home = imports_of(module).get(first)
        value = getattr(importlib.import_module(home) if home else module, first, None)
        for each in others:
            value = getattr(value, each, None)
        found.append(value)
    return [each for each in found if inspect.isclass(each) and is_ours(each)]


@cache
def imports_of(module):
    return {
        alias.name: each.module
        for each in ast.walk(ast.parse(inspect.getsource(module)))
        if isinstance(each, ast.ImportFrom) and re.fullmatch(PACKAGE, each.module)
        for alias in each.names
    }


def describe(value):
    """The kind of *value*, its parameters, and the classes that catch an exception."""
    if inspect.isclass(value):
        bases = value.__mro__[1:-2] if issubclass(value, BaseException) else ()
        return ["class", constructor_of(value), *(each.__name__ for each in bases)]
    if not inspect.isroutine(value):
        return ["value", None]
    return ["async" if inspect.iscoroutinefunction(value) else "def", parameters_of(value)]


def constructor_of(class_):
    """Its parameters, or None if they depend on the version of another library."""
    if issubclass(class_, tuple):
        return parameters_of(class_.__new__)
    if class_.__init__ is object.__init__:
        return ""
    has_foreign_fields = any(is_dataclass(each) and not is_ours(each) for each in class_.__mro__)
    if not is_ours(class_.__init__) or (has_foreign_fields and is_generated(class_.__init__)):
        return None
    return parameters_of(class_.__init__)


def is_generated(function):
    return function.__code__.co_filename.startswith("<")


def parameters_of(function):
    """As in `a, /, b=, *, c=`. The keys of an unpacked `TypedDict` replace `**`."""
    declared = {}
    for name, each in inspect.signature(function).parameters.items():
        if each.kind is each.VAR_KEYWORD and "Unpack" in str(each.annotation):
            for key in sorted(classes_in(function, each.annotation)[0].__annotations__):
                declared.setdefault(key, inspect.Parameter(key, each.KEYWORD_ONLY, default=0))
        elif name not in ("self", "_cls"):
            default = each.empty if each.default is each.empty else 0
            declared[name] = each.replace(annotation=each.empty, default=default)
    return str(inspect.Signature(declared.values()))[1:-1].replace("=0", "=")


def signature(parameters):
    return inspect.signature(eval(f"lambda {parameters.replace('=', '=0')}: 0"))  # noqa: S307


def breaks(released, current):
    """Yield each name or `name(parameter)` that a released program can no longer use, and why."""
    for name, (kind, parameters, *bases) in released.items():
        if name not in current:
            yield name, "is gone"
            continue
        new_kind, new_parameters, *new_bases = current[name]
        if kind != new_kind:
            yield name, f"was {kind}, and is {new_kind}"
        elif lost := {*bases} - {*new_bases}:
            yield name, f"is no longer caught as {min(lost)}"
        elif parameters is not None and parameters != new_parameters:
            for each, why in broken_parameters(parameters, new_parameters or ""):
                yield f"{name}({each})", why


def broken_parameters(released, current):
    old, new = signature(released).parameters, signature(current).parameters
    always_given = set()
    for at, (name, each) in enumerate(old.items()):
        found = [*receivers(each, at, new.values())]
        if each.default is each.empty:
            always_given |= {name, *(receiver.name for receiver in found if receiver)}
        fits = all(found) and (found[0] is found[-1] or all(map(is_variadic, found)))
        if not fits and not name.startswith("_"):
            yield name, "has moved" if name in new else "is gone"
    for name, each in new.items():
        if each.default is each.empty and not is_variadic(each) and name not in always_given:
            yield name, "is now required"


def receivers(old, at, parameters):
    """For each way to pass the parameter *old*, yield the one of *parameters* that gets it now."""
    by_kind = {each.kind: each for each in parameters}
    positional = [each for each in parameters if each.kind < each.VAR_POSITIONAL]
    if old.kind <= old.VAR_POSITIONAL:
        yield next(iter(positional[at:]), by_kind.get(old.VAR_POSITIONAL))
    if old.kind in BY_NAME:
        named = {each.name: each for each in parameters if each.kind in BY_NAME}
        yield named.get(old.name, by_kind.get(old.VAR_KEYWORD))
    if is_variadic(old):
        yield by_kind.get(old.kind)


def is_variadic(parameter):
    return parameter.kind in (parameter.VAR_POSITIONAL, parameter.VAR_KEYWORD)


def existing(names):
    for name in names:
        try:
            value = resolve(name)
        except (ImportError, AttributeError):
            continue
        yield name, describe(value)


if __name__ == "__main__":
    prepare()
    json.dump(dict(existing(sys.stdin.read().split())), sys.stdout)
