"""The tables, and the outbox that submits tasks with their transactions.

`python -m examples.newsletter.database` creates the tables.
"""

import os
from datetime import UTC, datetime

from sqlalchemy import DateTime, Text, create_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column, sessionmaker

from quorate.sqlalchemy import Outbox


class Base(DeclarativeBase):
    pass


class Subscriber(Base):
    __tablename__ = "subscribers"

    customer: Mapped[str] = mapped_column(primary_key=True)
    address: Mapped[str] = mapped_column(primary_key=True)


class Upload(Base):
    """A list of addresses to import. Large data stays here, and the task gets only its id."""

    __tablename__ = "uploads"

    id: Mapped[int] = mapped_column(primary_key=True)
    customer: Mapped[str]
    addresses: Mapped[str] = mapped_column(Text)
    created_at: Mapped[datetime] = mapped_column(
        DateTime(timezone=True), default=lambda: datetime.now(UTC)
    )


engine = create_engine(os.environ.get("NEWSLETTER_DATABASE", "sqlite:///newsletter.db?timeout=30"))
Session = sessionmaker(engine)
outbox = Outbox(engine, Base.metadata)

if __name__ == "__main__":
    Base.metadata.create_all(engine)
