"""``pvefleet`` with the options of ``fab``: for machines that reach the nodes by SSH."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import fabric
from fabric.main import Fab
from invoke import Collection

from pvefleet.app.program import EXECUTOR, Program
from pvefleet.core.release import VERSION


class Settings(fabric.Config):  # type: ignore[misc]
    """What fabric.yaml says in a checkout."""

    @staticmethod
    def global_defaults() -> dict[str, Any]:
        """Return the lowest layer of the settings."""
        defaults: dict[str, Any] = fabric.Config.global_defaults()
        defaults["tasks"]["executor_class"] = EXECUTOR
        defaults["load_ssh_configs"] = False
        return defaults

    def load_base_conf_files(self) -> None:
        """Leave /etc/fabric.yaml, ~/.fabric.yaml and their like to ``fab``."""


class SshProgram(Program, Fab):  # type: ignore[misc]
    """Our command line over Fabric's."""

    def __init__(self, tasks: Callable[[], Collection]) -> None:
        # Fabric adds the versions of Paramiko and Invoke.
        super().__init__(tasks, f"{VERSION}\nFabric {fabric.__version__}", Settings)
