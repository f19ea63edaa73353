"""The experiments, one module each."""

from __future__ import annotations

from quorate.chaos.experiments import (
    a_slow_link,
    every_node_has_the_same_bug,
    flip_one_bit,
    interrupt_a_saga,
    kill_a_worker,
    kill_the_leader,
    kill_the_majority,
    leader_in_the_minority,
    monitor_the_log,
    network_partition,
    one_node_computes_something_else,
    one_way_cut,
    priorities,
    pull_the_plug,
    ring_of_majorities,
    rolling_restart,
    scale_up,
    the_lost_reply,
    thundering_herd,
    two_clusters,
    zombie_worker,
)
from quorate.chaos.experiments.sheet import Sheet
from quorate.chaos.lab.setting import Setting

__all__ = ["SHEETS", "Setting", "Sheet"]

# The experiments, in the order in which docs/exercises describes them.
SHEETS: dict[str, Sheet] = {
    module.SHEET.name: module.SHEET
    for module in (
        monitor_the_log,
        scale_up,
        priorities,
        kill_a_worker,
        zombie_worker,
        the_lost_reply,
        kill_the_leader,
        rolling_restart,
        kill_the_majority,
        interrupt_a_saga,
        network_partition,
        leader_in_the_minority,
        one_way_cut,
        ring_of_majorities,
        a_slow_link,
        pull_the_plug,
        flip_one_bit,
        two_clusters,
        thundering_herd,
        every_node_has_the_same_bug,
        one_node_computes_something_else,
    )
}
