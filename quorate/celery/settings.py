"""Warns of Celery's settings that have no effect with Quorate. It never logs their values."""

from __future__ import annotations

import logging
import re
from collections.abc import Iterator, Mapping
from typing import Any

from celery._state import _get_active_apps
from celery.app.defaults import DEFAULTS

from quorate.runtime import once

_TLS = "use quorates:// with the options ca_file, client_cert and client_key"
_URL = "the URL has the nodes, the token and the path"
_LEASES = "workers send Quorate's own heartbeats, and keep a task for as long as it runs"
_SHARED = "each process has one connection to a node, which it checks and renews by itself"
_TRANSIENT = "these messages reach only those who listen at that moment"
_RPC = "it applies only to rpc://"

# The ignored settings, each with advice on what applies instead.
OF_BROKER = {
    "broker_use_ssl": _TLS,
    "broker_failover_strategy": "the client finds the leader among all nodes",
    "worker_disable_prefetch": "set worker_prefetch_multiplier = 1, which reserves nothing",
    "worker_eta_task_limit": "tasks wait for their eta in the cluster",
    "task_default_delivery_mode": "all tasks are stored on disk",
    **dict.fromkeys(("broker_port", "broker_user", "broker_vhost", "broker_login_method"), _URL),
    **dict.fromkeys(("broker_heartbeat", "broker_heartbeat_checkrate"), _LEASES),
    **{
        f"{kind}_queue_{name}": _TRANSIENT
        for kind in ("control", "event")
        for name in ("ttl", "expires", "durable", "exclusive")
    },
}
OF_BACKEND = {
    "redis_backend_use_ssl": _TLS,
    "redis_retry_on_timeout": "use retry_policy of result_backend_transport_options",
    **dict.fromkeys(("result_exchange", "result_exchange_type", "result_persistent"), _RPC),
    **dict.fromkeys(("redis_host", "redis_port", "redis_db", "redis_client_name"), _URL),
    **dict.fromkeys(("redis_username", "redis_password"), _URL),
    "redis_backend_credential_provider": _URL,
    **dict.fromkeys(("redis_max_connections", "redis_socket_keepalive"), _SHARED),
    "redis_backend_health_check_interval": _SHARED,
}

# All other transport options and queue arguments are reported.
_BROKER_OPTIONS = {
    *("max_retries", "interval_start", "interval_step", "interval_max", "connect_retries_timeout"),
    *("socket_timeout", "socket_connect_timeout", "read_timeout", "write_timeout"),
    *("confirm_publish", "errback", "callback"),
}
_BACKEND_OPTIONS = {"retry_policy", "result_chord_ordered"}
_QUEUE_ARGUMENTS = {"x-max-priority", "x-queue-type"}
_OTHER = "it belongs to another broker"
_ADVICE = {
    "visibility_timeout": _LEASES,
    "global_keyprefix": "separate applications by the path of the URL",
    "queue_order_strategy": "queues take turns; give tasks a priority, or queues a weight",
    "priority_steps": "there are ten levels; with ?priority=redis in the URL, 0 runs first",
    "x-message-ttl": "use the task option expires",
    "x-max-length": "give the queue a max_length with `quorate queues set`",
    "x-dead-letter-exchange": "failed and rejected tasks are kept as dead letters",
}
_PRIORITIES = 10

_warned: set[tuple[str, str]] = set()
log = logging.getLogger(__name__)


def report_for_broker() -> None:
    """Check every Celery app that uses Quorate, because a transport does not know its app."""
    for conf in [app.conf for app in _get_active_apps().copy() if app.configured]:
        if re.search(r"\bquorates?://", f"{conf.broker_read_url} {conf.broker_write_url}"):
            for name, advice in _ignored_by_broker(conf):
                _warn_once(name, advice)


def report_for_backend(conf: Any) -> None:
    name = "result_backend_transport_options"
    ignored = (*_changed(conf, OF_BACKEND), *_unsupported(name, conf.get(name), _BACKEND_OPTIONS))
    for setting, advice in ignored:
        _warn_once(setting, advice)


def _ignored_by_broker(conf: Any) -> Iterator[tuple[str, str]]:
    yield from _changed(conf, OF_BROKER)
    options = dict(conf.broker_transport_options or {})
    if options.get("queue_order_strategy") == "round_robin":
        del options["queue_order_strategy"]
    yield from _unsupported("broker_transport_options", options, _BROKER_OPTIONS)
    queues = conf.task_queues or ()
    for queue in queues.values() if isinstance(queues, Mapping) else queues:
        yield from _unsupported("queue_arguments", _arguments_of(queue), _QUEUE_ARGUMENTS)
    if int(conf.task_queue_max_priority or 0) > _PRIORITIES:
        yield "task_queue_max_priority", "priorities above 9 count as 9"
    if str(conf.result_backend).startswith("rpc"):
        yield "result_backend = rpc://", "results cannot be polled; use quorate:// there too"


def _arguments_of(queue: Any) -> dict[str, object]:
    """kombu has an attribute for some arguments, such as `message_ttl`."""
    attributes = queue if isinstance(queue, Mapping) else getattr(queue, "__dict__", {})
    names = filter(attributes.get, ("expires", "message_ttl", "max_length", "max_length_bytes"))
    arguments = {f"x-{name.replace('_', '-')}": attributes[name] for name in names}
    return arguments | dict(attributes.get("queue_arguments") or {})


def _changed(conf: Any, advice: Mapping[str, str]) -> Iterator[tuple[str, str]]:
    for name, instead in advice.items():
        if conf.get(name) and conf.get(name) != DEFAULTS.get(name):
            yield name, instead


def _unsupported(setting: str, options: Any, supported: set[str]) -> Iterator[tuple[str, str]]:
    for name in options or ():
        if name not in supported:
            yield f"{setting}[{name!r}]", _ADVICE.get(name, _OTHER)


def _warn_once(name: str, advice: str) -> None:
    if once.mark(_warned, (name, advice)):
        log.warning("Quorate does not support %s: %s", name, advice)
