"""The option `--backend`, which Quorate's commands for `manage.py` share."""

from __future__ import annotations

from argparse import ArgumentParser

from django.core.exceptions import ImproperlyConfigured
from django.core.management.base import CommandError

from quorate.django.backend import QuorateBackend
from quorate.django.interface import task_backends


def add_backend_option(parser: ArgumentParser) -> None:

    parser.add_argument(
        "--backend",
        default="default",
        metavar="ALIAS",
        help="The backend in TASKS that names the cluster; by default, `default`.",
    )


def backend_of(alias: str) -> QuorateBackend:
    """Return the backend with this alias. Raises `CommandError` if it is not Quorate's."""
    try:
        backend = task_backends[alias]
    except ImproperlyConfigured as error:
        raise CommandError(f"TASKS[{alias!r}]: {error}") from None
    if not isinstance(backend, QuorateBackend):
        class_path = f"{type(backend).__module__}.{type(backend).__qualname__}"
        raise CommandError(
            f"TASKS[{alias!r}] is {class_path}, not quorate.django.QuorateBackend:"
            " choose another alias with --backend"
        )
    return backend
