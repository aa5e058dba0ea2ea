"""The agent's alerts: their settings, which findings are sent, and the delivery."""
