"""The drill: how each guest would recover from the loss of its node."""
