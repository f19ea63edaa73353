"""A ticket shop's providers and their books. This module uses nothing of Quorate.

Each call has its effect, unless it repeats an idempotency key. An undo removes whatever it finds.
"""

import threading
from collections import Counter, defaultdict


class Books:
    """What the bank, the hall and the post have done for each order."""

    def __init__(self):
        self.wrongs = []
        self._lock, self._answers = threading.Lock(), {}
        self._have = defaultdict(Counter)  # Seats, tickets and parcels.
        self._charges = defaultdict(dict)  # For each charge, whether it is confirmed.

    def call(self, name, order, key):
        with self._lock:
            if key not in self._answers:
                self._answers[key] = getattr(self, f"_{name}")(order)
            return self._answers[key]

    def unconfirmed(self):
        """The charges that wait for their customers, with their orders."""
        with self._lock:
            found = self._charges.items()
            return [(order, id_) for order, own in found for id_, ok in own.items() if not ok]

    def confirm(self, order, charge):
        with self._lock:
            self._charges[order][charge] = True

    def balance(self, seats):
        """All that is wrong, if each order in *seats* should be paid and shipped once."""
        for order, count in seats.items():
            found = {**+self._have[order], "charges": list(self._charges[order].values())}
            if found != {"seats": 1, "tickets": count, "parcels": 1, "charges": [True]}:
                self.wrongs.append(f"order {order} has {found}")
        return self.wrongs

    def _reserve(self, order):
        self._have[order]["seats"] += 1

    def _release(self, order):
        self._have[order]["seats"] = 0

    def _pay(self, order):
        charge = f"charge {len(self._answers)}"
        self._charges[order][charge] = False
        return charge

    def _refund(self, order):
        self._charges[order].clear()

    def _print(self, order):
        self._check(order, "printed")
        self._have[order]["tickets"] += 1

    def _mail(self, order):
        self._check(order, "mailed")

    def _ship(self, order):
        self._check(order, "shipped")
        self._have[order]["parcels"] += 1

    def _revoke(self, order):
        self._have[order]["tickets"] = self._have[order]["parcels"] = 0

    def _check(self, order, what):
        if not any(self._charges[order].values()):
            self.wrongs.append(f"order {order} was {what} unpaid")
        if not self._have[order]["seats"]:
            self.wrongs.append(f"order {order} was {what} without a seat")
