"""All profiles, by name."""

from __future__ import annotations

from quorate.chaos.simulation.profiles import consensus, features

PROFILES = consensus.PROFILES | features.PROFILES
DRAWN = sorted(name for name, profile in PROFILES.items() if profile.is_drawn)
