"""Compares a value with a type of `quorate.types`. A key that the type lacks is a mismatch too."""

from collections.abc import Mapping, Sequence
from functools import cache
from types import UnionType
from typing import Any, Literal, Union, get_args, get_origin, get_type_hints, is_typeddict

fields_of = cache(get_type_hints)


def mismatches(value, hint, path=""):
    origin, arguments = get_origin(hint), get_args(hint)
    if hint in (Any, object):
        return []
    if origin in (Union, UnionType):
        return min((mismatches(value, each, path) for each in arguments), key=len)
    if is_typeddict(hint) and type(value) is dict:
        fields = fields_of(hint)
        wrong = [f"{path}.{name} is missing" for name in hint.__required_keys__ - value.keys()]
        wrong += [f"{path}.{name} is not declared" for name in value.keys() - fields.keys()]
        parts = [(name, value[name], fields[name]) for name in value.keys() & fields.keys()]
    elif origin in (list, Sequence) and type(value) is list:
        wrong, parts = [], [("*", each, arguments[0]) for each in value]
    elif origin in (dict, Mapping) and type(value) is dict:
        wrong, parts = [], [("*", each, arguments[1]) for each in value.values()]
    else:
        is_number = hint is float and type(value) is int
        fits = value in arguments if origin is Literal else is_number or type(value) is hint
        return [] if fits else [f"{path} is {value!r:.80}, not {hint}"]
    return wrong + [
        each for name, *part in parts for each in mismatches(*part, path=f"{path}.{name}")
    ]
