"""Each of Celery's settings is honoured, reported, or none of a broker's or backend's business."""

import re
import subprocess
from datetime import UTC, datetime, timedelta

import pytest
from celery.app.defaults import DEFAULTS
from kombu import Connection

from quorate.base.errors import ConfigurationError
from quorate.celery.settings import OF_BACKEND, OF_BROKER
from quorate.celery.transport import Transport
from tests.celery.conftest import WAIT

pytestmark = pytest.mark.slow

OTHER_BACKENDS = """
arangodb azureblockblob cache cassandra cosmosdbsql couchbase database elasticsearch gcs mongodb s3
"""
# Quorate reads these, or does what they ask for. It reports the values that it cannot follow.
HONOURED = {
    "broker": """url read_url write_url host password transport transport_options
        connection_timeout native_delayed_delivery_queue_type""",
    "control": "exchange",
    "event": "exchange queue_prefix",
    "redis": "socket_timeout socket_connect_timeout",
    "result": """backend backend_transport_options expires failure_expires compression extended
        chord_expires chord_join_timeout backend_always_retry backend_max_retries
        backend_base_sleep_between_retries_ms backend_max_sleep_between_retries_ms""",
    "task": """acks_late acks_on_failure acks_on_timeout acks_on_failure_or_timeout protocol queues
        reject_on_worker_lost retry_on_worker_lost default_priority queue_max_priority
        default_exchange default_exchange_type default_routing_key default_queue default_queue_type
        create_missing_queue_type create_missing_queue_exchange_type publish_retry
        publish_retry_policy""",
    "worker": "prefetch_multiplier enable_prefetch_count_reduction direct concurrency pool",
}
# Celery and kombu apply these by themselves.
OF_CELERY = {
    "": "accept_content enable_utc imports include timezone",
    "beat": """max_loop_interval schedule scheduler schedule_filename sync_every
        cron_starting_deadline enable_remote_control remote_control_max_tick_age""",
    "broker": """connection_retry connection_retry_on_startup connection_max_retries
        channel_error_retry pool_limit pool_acquire_timeout""",
    "event": "serializer",
    "result": "accept_content cache_max serializer chord_retry_interval",
    "security": "certificate cert_store key key_password digest",
    "task": """always_eager annotations compression create_missing_queues inherit_parent_priority
        default_rate_limit eager_propagates ignore_result store_eager_result remote_tracebacks
        repr_maxlevels routes send_sent_event serializer soft_time_limit time_limit track_started
        store_errors_even_if_ignored allow_error_cb_on_chord_header""",
    "worker": """agent autoscaler cancel_long_running_tasks_on_connection_loss soft_shutdown_timeout
        enable_soft_shutdown_on_idle consumer disable_rate_limits deduplicate_successful_tasks
        enable_remote_control hijack_root_logger log_color log_format log_datefmt lost_wait
        max_memory_per_child max_tasks_per_child pool_putlocks pool_restarts pool_start_method
        proc_alive_timeout redirect_stdouts redirect_stdouts_level send_task_events state_db
        task_log_format task_log_datefmt timer timer_precision detect_quorum_queues""",
}


def test_each_setting_of_celery_is_classified_once():
    classified = [*OF_BROKER, *OF_BACKEND] + [
        f"{group}_{name}".lstrip("_")
        for group, names in (*HONOURED.items(), *OF_CELERY.items())
        for name in names.split()
    ]
    settings = [name for name in DEFAULTS if name.split("_")[0] not in OTHER_BACKENDS.split()]

    assert [name for name in settings if classified.count(name) != 1] == []


def days_left(site, bucket):
    (entry,) = site.client.bucket(f"{site.prefix}.celery.{bucket}").entries()
    return entry.expires_at and round((entry.expires_at - datetime.now(UTC)) / timedelta(days=1))


@pytest.mark.parametrize(
    ("settings", "days"),
    [
        ({}, (1, 30)),
        ({"result_expires": timedelta(days=90)}, (90, 90)),
        ({"result_chord_expires": timedelta(days=90)}, (1, 90)),
        ({"result_expires": timedelta(days=20 * 365)}, (None, None)),
        ({"result_expires": float("inf")}, (None, None)),
        ({"result_expires": None}, (None, None)),
    ],
)
def test_results_and_chords_are_kept_at_least_as_long_as_the_settings_say(
    make_site, settings, days
):
    site = make_site(**settings)

    site.app.backend.store_result("task", 1, "SUCCESS")
    site.app.backend.set_chord_size("chord", 2)

    assert (days_left(site, "results"), days_left(site, "chords")) == days


@pytest.mark.parametrize("option", ["eta", "expires"])
def test_a_task_with_the_last_possible_time_waits_in_the_cluster(make_site, option):
    site = make_site()
    last = datetime.max.replace(tzinfo=UTC)
    times = {"eta": datetime.now(UTC) + timedelta(days=1), option: last}

    result = site.job("add", 1, 2, **times).delay()

    assert site.client.task(result.id)["status"] == "scheduled"


PRODUCER = """
import sys, jobs, kombu
jobs.app.conf.task_queues += [kombu.Queue(name, message_ttl=5) for name in sys.argv[1:]]
jobs.add.delay(1, 2), jobs.add.delay(1, 2)
"""


def said_by_a_producer(site, *queues):
    program = site.python("-c", PRODUCER, *queues, stderr=subprocess.PIPE, text=True)
    return program.communicate(timeout=WAIT)[1]


def test_a_prefix_that_would_not_keep_applications_apart_is_refused(free_port):
    options = {"global_keyprefix": "staging"}
    url = f"quorate://127.0.0.1:{free_port}"

    with pytest.raises(ConfigurationError, match=r"global_keyprefix: .* its own path"):
        Connection(url, transport=Transport, transport_options=options).connect()


@pytest.mark.long
def test_settings_without_effect_are_reported_once_and_without_their_values(make_site):
    site = make_site(
        broker_pool_limit=0,
        broker_use_ssl=True,
        broker_transport_options={"sep": "secret", "max_retries": 1},
        result_backend_transport_options={"master_name": "secret"},
        redis_username="secret",
    )

    said = said_by_a_producer(site, "short")

    assert "secret" not in said
    assert sorted(re.findall(r"does not support (\S+):", said)) == [
        "broker_transport_options['sep']",
        "broker_use_ssl",
        "queue_arguments['x-message-ttl']",
        "redis_username",
        "result_backend_transport_options['master_name']",
    ]


@pytest.mark.long
def test_the_defaults_and_the_settings_of_another_backend_are_not_reported(make_site):
    site = make_site(result_backend="cache+memory://", redis_username="secret")

    assert said_by_a_producer(site) == ""
