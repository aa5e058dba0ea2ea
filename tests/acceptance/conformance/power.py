"""Cut and restore the power of the last node, with the user's commands or through its BMC."""

from __future__ import annotations

import os
import shlex
import subprocess
import time
from dataclasses import dataclass
from functools import partial

from pvefleet.cli.evidence.bmc import fetch_password
from pvefleet.transport.bmc import open_bmc
from pvefleet.transport.environment import current_environment
from tests.acceptance.conformance.cluster import WAIT_SECONDS, Cluster
from tests.acceptance.conformance.command_line import CommandLine


@dataclass
class Power:
    cluster: Cluster
    pvefleet: CommandLine
    off_command: str
    on_command: str
    _is_off: bool = False

    @property
    def statement(self) -> tuple[str, ...]:
        """The options that tell pvefleet about the power cut, if pvefleet cannot ask a BMC."""
        return ("--off", f"{self.cluster.last}=the power-off command has succeeded") if self.off_command else ()

    def cut(self) -> None:
        self._is_off = True
        if self.off_command:
            subprocess.run(shlex.split(self.off_command), check=True, timeout=WAIT_SECONDS)
        else:
            self.pvefleet.confirmed_change("node.power", self.cluster.last, "off")
        self.cluster.first.wait_for_members(len(self.cluster.nodes) - 1)

    def restore(self) -> None:
        if not self._is_off:
            return
        if self.on_command:
            subprocess.run(shlex.split(self.on_command), check=True, timeout=WAIT_SECONDS)
        else:
            # node.power refuses to power a removed node on.
            entry = self.cluster.last.entry
            password = partial(fetch_password, entry.name, entry.bmc.password, current_environment())
            open_bmc(entry.name, entry.bmc, password=password, clock=time.monotonic, path=os.environ["PATH"]).on()
        self._is_off = False
        self.cluster.last.wait_for("test -L /etc/pve/local")
