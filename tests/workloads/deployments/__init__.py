"""Deployments: they kill stopping workers, and change the options of repeated submissions."""
