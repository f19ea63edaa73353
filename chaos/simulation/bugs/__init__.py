"""Planted bugs: deliberate defects in the product, which the simulation must detect.

Each bug makes the product violate one of its rules. Those of features are in their workloads.
"""
