"""Fixes that depend on the whole cluster's state: common causes, prerequisites and votes."""
