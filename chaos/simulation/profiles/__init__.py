"""Workload profiles: plan settings that cause situations which are rare in fully random plans.

A profile sets the plan's load, latencies and sizes, and chooses the fault generators. Most profiles
only make a situation more likely. A few faults occur only in profiles: a link that is slow in one
direction, and a node whose state is corrupted.
"""
