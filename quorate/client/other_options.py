"""Explains the options of other task queues. It must not make them work: their meanings differ."""

from __future__ import annotations

from collections.abc import Iterable

_ADVICE = {
    name: advice
    for names, advice in {
        "max_retries retries retry max_tries": "write max_attempts, which counts the first run too",
        "autoretry_for dont_autoretry_for retry_on_error retry_when throws": (
            "write retry_on in @task. Without it, every exception but GiveUp causes a retry"
        ),
        "default_retry_delay retry_delay retry_backoff retry_backoff_max retry_jitter min_backoff"
        " max_backoff": 'write backoff={"initial": …, "max": …}, in seconds',
        "countdown _defer_by schedule_in": "write delay, when you submit",
        "eta _defer_until schedule_at": "write run_at, when you submit",
        "time_limit soft_time_limit job_timeout": "write timeout, in seconds",
        "expires _expires max_age": "write ttl, in seconds",
        "result_ttl result_expires keep_result": "write retention",
        "ignore_result store_results": "write ignore_result in @task, or return None",
        "acks_late reject_on_worker_lost": "write nothing: a lost worker's tasks always run again",
        "queue_name _queue_name routing_key": "write queue",
        "task_id job_id _job_id": "write id, when you submit",
        "task_name actor_name": 'write @task("name")',
        "rate_limit": "write limits, with a Limit",
    }.items()
    for name in names.split()
}


def our_options(unknown: Iterable[str]) -> str:
    """Return text to append to an error, which says what to write instead. It may be empty."""
    return "".join(f". For {name}, {_ADVICE[name]}" for name in sorted(unknown) if name in _ADVICE)
