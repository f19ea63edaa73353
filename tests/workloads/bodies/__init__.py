"""Large bodies in packs, and backups."""
