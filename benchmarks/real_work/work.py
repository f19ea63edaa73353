"""The function `work` of the workload that the environment names. Every system runs it.

As a program, this file is the bare loop.
"""

from __future__ import annotations

import os
import sys

WORKLOAD = os.environ["WORKLOAD"]
USES_DJANGO = WORKLOAD.startswith("django")

if USES_DJANGO:
    import django
    from django.apps import apps

    if not apps.ready:
        django.setup()

    from real_work.shop.models import Order

    def work(item: str) -> int:
        return Order.objects.create(item=item).pk

elif WORKLOAD == "sqlalchemy":
    from sqlalchemy import create_engine
    from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column, sessionmaker

    Session = sessionmaker(create_engine(os.environ["DATABASE_URL"]), expire_on_commit=False)

    class Base(DeclarativeBase):
        pass

    class Row(Base):
        __tablename__ = "shop_order"
        id: Mapped[int] = mapped_column(primary_key=True)
        item: Mapped[str]

    def work(item: str) -> int:
        with Session.begin() as session:
            session.add(row := Row(item=item))
        return row.id

else:
    import requests

    def work(item: str) -> int:
        return requests.post(os.environ["RECEIVER_URL"], json={"item": item}, timeout=60).json()


if __name__ == "__main__":
    while True:
        work(sys.argv[1])
        if USES_DJANGO:
            django.db.close_old_connections()
