"""Imports the examples of workflows as their pages print them, and has the shop that they use.

The fakes are no kinder than real services. A call has its effect again, unless it repeats an
idempotency key, or the page says that the service keeps one record for each order.
"""

import sys
from types import SimpleNamespace

import pytest

from tests.manual.pages import code
from tests.manual.printed import imported

CALLS = ("handle", "print(", "words")  # A block that begins like this needs a running worker.


class Bank:
    """`charges` and `payouts` have an order's id for each time that money has moved."""

    class Declined(Exception):
        """The card has not been charged."""

    def __init__(self):
        self.charges, self.payouts, self.declines = [], [], 0
        self.timeouts, self._was_paid, self.sellers = set(), {}, []
        self._orders = {}  # By the keys that are booked.

    def charge(self, order_id, key, timeout=None):
        self.timeouts.add(timeout)
        if key not in self._was_paid:
            self._was_paid[key] = not self.declines
            if self.declines:
                self.declines -= 1
            else:
                self.charges.append(order_id)
                self._orders[key] = order_id
        if not self._was_paid[key]:
            raise self.Declined

    def void(self, key):
        self._was_paid[key] = False
        if key in self._orders:
            self.charges.remove(self._orders.pop(key))

    def refund(self, order_id, key=None):
        self.charges = [each for each in self.charges if each != order_id]
        if key is None or key not in self._was_paid:
            self._was_paid[key] = True
            self.payouts.append(order_id)

    def pay_out(self, order_id, key):
        if key not in self._was_paid:
            self._was_paid[key] = True
            self.sellers.append(order_id)

    def subscribers(self, _day):
        return [1, 2]


class Stock:
    """It keeps one reservation and one shipment for each order."""

    class Unshippable(Exception):
        """The parcel has not left, and never will."""

    def __init__(self):
        self.reserved, self.shipped = set(), set()

    def reserve(self, order_id):
        self.reserved.add(order_id)

    def release(self, order_id):
        self.reserved.discard(order_id)

    def ship(self, order_id, _street=None):
        self.shipped.add(order_id)
        return "shipped"

    def recall(self, order_id):
        self.shipped.discard(order_id)

    def print_label(self, street):
        return street


class Mail:
    """It sends each time."""

    def __init__(self):
        self.sent = []

    def remind(self, subject, *_details):
        self.sent.append(subject)

    ask_manager = alert = remind


class Travel:
    """It has one trip, and keeps one reservation for each part."""

    def __init__(self):
        self.bank, self.reserved, self.is_logged_in = Bank(), set(), False

    def log_in(self):
        self.is_logged_in = True

    def log_out(self):
        self.is_logged_in = False

    def reserve(self, _trip_id, what):
        self.reserved.add(what)

    def release(self, _trip_id, what):
        self.reserved.discard(what)

    def pay(self, _trip_id, what, key):
        self.bank.charge(what, key)

    def void(self, key):
        self.bank.void(key)


class Model:
    """It repeats the last message."""

    async def stream(self, messages):
        for token in ("re: ", messages[-1]):
            yield token


@pytest.fixture
def services(monkeypatch):
    """The module `shop` of the pages."""
    shop = SimpleNamespace(bank=Bank(), stock=Stock(), mail=Mail(), travel=Travel(), model=Model())
    monkeypatch.setitem(sys.modules, "shop", shop)
    return shop


@pytest.fixture
def printed(tmp_path, monkeypatch):
    """Imports blocks from a file, which gives a crash test a point at each of their lines."""

    def load(*blocks, **given):
        return imported("\n\n".join(blocks), tmp_path / "manual/page.py", monkeypatch, **given)

    return load


def definitions(*pages):
    """The blocks of *pages* that need no running worker."""
    return [text for page in pages for text in code(page) if not text.startswith(CALLS)]
