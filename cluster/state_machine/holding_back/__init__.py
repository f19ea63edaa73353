"""Holds back a worker that fails the tasks which other workers complete."""
