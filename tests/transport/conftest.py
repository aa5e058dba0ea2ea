"""Provide the fixture ``site``: SSH servers in this process, and nodes that connect to them."""

from tests.support.ssh_site import site

__all__ = ["site"]
