"""The guard: the agent keeps a failed node's unreplicated data, and ends the imports of dead senders."""
