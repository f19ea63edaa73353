"""Annotations are evaluated as a type checker reads them."""

from __future__ import annotations

import ast
import gc
import inspect
import sys
from datetime import date
from decimal import Decimal
from uuid import UUID

import pytest

from quorate import Context, task
from quorate.conversion.hints import syntax_of
from quorate.worker.kept_values import kept
from tests.conditions import only_if
from tests.conversion import annotated_handlers
from tests.conversion.annotated_handlers import Price, pay, remind, unknown


def result_of(handler, *args):
    submission = handler.submission(*args)
    result = handler.call(Context(), handler.bind(kept(submission.data), submission.argument))
    return submission.returns.read(kept(result))


def test_a_decorator_from_another_module_does_not_hide_the_names():
    assert result_of(remind, date(2030, 1, 31)) == date(2030, 1, 31)


def test_names_for_type_checkers_are_imported_when_they_are_needed():
    assert result_of(pay, [UUID(int=1), UUID(int=2)], Price(Decimal("1.10"))) == Decimal("2.20")
    assert not hasattr(annotated_handlers, "Money")


def test_only_plain_values_pass_a_name_that_cannot_be_resolved(caplog):
    assert result_of(unknown, {"a": 1}) == {"a": 1}
    assert "is not converted, because 'Missing' cannot be resolved" in caplog.text
    with pytest.raises(TypeError, match="as 'Missing', a name that cannot be resolved"):
        unknown.submission(date(2030, 1, 31))


def test_a_task_without_data_leaves_the_parameter_its_default():
    @task("clean")
    def clean(_context: Context, days: int | None = 30):
        return days

    assert clean.call(Context(), clean.bind(None)) == 30
    assert result_of(clean, None) is None


NEWER_PYTHON = """
from dataclasses import dataclass
from datetime import date
from quorate import task

@task("a")
def ship(orders: list[Order], tree: Tree[date]) -> Order:
    assert tree == [date(2030, 1, 31), [date(2030, 2, 1)]]
    return orders[0]

@task("b")
def cancel(run: Context, order: Order) -> Order:
    return order

@dataclass
class Order:
    due: date

type Tree[T] = T | list[Tree[T]]
"""


@only_if(sys.version_info >= (3, 14))  # Before, annotations are evaluated at once.
def test_annotations_may_refer_to_later_names_without_quotes():
    module = {"__name__": "shop"}
    exec(compile(NEWER_PYTHON, "shop.py", "exec", dont_inherit=True), module)  # noqa: S102
    order = module["Order"](date(2030, 1, 31))

    assert result_of(module["ship"], [order], [order.due, [date(2030, 2, 1)]]) == order
    assert result_of(module["cancel"], order) == order


def test_source_is_parsed_although_finalizers_parse_source_too():
    class Garbage:
        def __init__(self):
            self.cycle = self

        def __del__(self):
            if is_parsing:
                ast.parse("1")  # As the logged traceback of a failed asyncio task does.
                Garbage()

    source = inspect.getsource(annotated_handlers)
    is_parsing, thresholds = True, gc.get_threshold()
    gc.set_threshold(10, 1_000_000)
    try:
        Garbage()
        tree = syntax_of(source)
    finally:
        is_parsing = False
        gc.set_threshold(*thresholds)

    assert ast.get_docstring(tree) == annotated_handlers.__doc__.strip()
    assert gc.isenabled()
