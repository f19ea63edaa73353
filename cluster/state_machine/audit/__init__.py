"""The audit trail: who did which manual or administrative thing, and when."""
