"""The commands that the lab's messages name. They differ between a checkout and the installed package."""

from __future__ import annotations

from pathlib import Path

_INSTALLED = Path(__file__).parent.parent.name == "_bundled"

LAB_PROGRAM = "pvefleet" if _INSTALLED else "inv"
"""The program that provides the ``lab.*`` tasks."""

OPERATOR_PROGRAM = "pvefleet" if _INSTALLED else "fab"
"""The program that operates a cluster over SSH."""

INSTALL_MFUSEPY = "pipx inject pvefleet mfusepy (without pipx: pip install mfusepy)" if _INSTALLED else "make setup"
