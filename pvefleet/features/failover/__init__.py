"""``guest.failover`` and ``guest.salvage``: start the guests of a dead node elsewhere, and save unreplicated data."""
