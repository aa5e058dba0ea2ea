"""The ``pvefleet`` program for workstations, which reach the nodes over SSH. It has the options of ``fab``."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import fabric
from fabric.main import Fab
from invoke import Collection

from pvefleet.cli.program import EXECUTOR, Program
from pvefleet.core.release import VERSION


class Settings(fabric.Config):  # type: ignore[misc]
    """The settings that fabric.yaml provides in a checkout."""

    @staticmethod
    def global_defaults() -> dict[str, Any]:
        defaults: dict[str, Any] = fabric.Config.global_defaults()
        defaults["tasks"]["executor_class"] = EXECUTOR
        defaults["load_ssh_configs"] = False
        return defaults

    def load_base_conf_files(self) -> None:
        """Ignore /etc/fabric.yaml, ~/.fabric.yaml and similar files, which configure ``fab``."""


class SshProgram(Program, Fab):  # type: ignore[misc]
    """The pvefleet command line on top of Fabric's."""

    def __init__(self, tasks: Callable[[], Collection]) -> None:
        # Fabric adds the versions of Paramiko and Invoke.
        super().__init__(tasks, f"{VERSION}\nFabric {fabric.__version__}", Settings)
