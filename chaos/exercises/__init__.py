"""Exercises in which a student writes one of Raft's rules, and simulated nodes follow it."""
