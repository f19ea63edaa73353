"""The retry settings from the node's environment, for tasks that are submitted without them."""

from __future__ import annotations

import logging
from collections.abc import Mapping
from typing import NamedTuple, TypeVar

from quorate.base.errors import ConfigurationError
from quorate.base.values.new_task import Backoff, Policy
from quorate.protocol.validation.field_types import (
    Check,
    Invalid,
    decimal_text,
    integer,
    integer_text,
)
from quorate.protocol.validation.task_options import ATTEMPTS_MAX, check_multiplier, check_seconds

T = TypeVar("T")

_POLICY = Policy()

log = logging.getLogger(__name__)


class SubmitDefaults(NamedTuple):
    """Retry settings for tasks that are submitted without them.

    Set the same variables on every node. Otherwise a submission that is repeated on another node is
    refused, because the two nodes have filled in different values.
    """

    max_attempts: int = _POLICY.max_attempts
    backoff: Backoff = _POLICY.backoff

    @classmethod
    def from_environment(cls, environment: Mapping[str, str]) -> SubmitDefaults:
        """Read MAX_RETRIES, INITIAL_RETRY_DELAY, RETRY_BACKOFF_MULTIPLIER and MAX_RETRY_DELAY.

        The delays are in seconds.

        Raises:
            ConfigurationError: a value is invalid. The message names the variable and its limits.
        """
        built_in = cls()
        default = built_in.backoff
        count = integer_text(integer(0, ATTEMPTS_MAX - 1))
        seconds = decimal_text(check_seconds)
        factor = decimal_text(check_multiplier)
        retries = _read(environment, "MAX_RETRIES", count, built_in.max_attempts - 1)
        backoff = Backoff(
            initial_ms=_read(environment, "INITIAL_RETRY_DELAY", seconds, default.initial_ms),
            multiplier_thousandths=_read(
                environment, "RETRY_BACKOFF_MULTIPLIER", factor, default.multiplier_thousandths
            ),
            max_ms=_read(environment, "MAX_RETRY_DELAY", seconds, default.max_ms),
            jitter_thousandths=default.jitter_thousandths,
        )
        return cls(max_attempts=retries + 1, backoff=backoff)


def _read(environment: Mapping[str, str], variable: str, check: Check[T], default: T) -> T:
    text = environment.get(variable, "").strip()
    if not text:
        return default
    try:
        value = check(text)
    except Invalid as error:
        _, message = error.errors[0]
        raise ConfigurationError(f"{variable} {message}") from None
    if value != default:  # An application may have a variable of this name for its own use.
        log.warning("%s=%s in the environment changes the retries of all tasks", variable, text)
    return value
