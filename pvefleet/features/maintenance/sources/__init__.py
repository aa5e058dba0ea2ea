"""The sources that only this feature reads."""
