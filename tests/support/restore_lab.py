"""Back up and restore the nodes of a lab."""

from __future__ import annotations

import json
from pathlib import Path

from lab import scenes
from lab.client import Lab
from tests.system.conftest import CHANGE_SECONDS, CommandResult, Operator


class RestoreLab:
    """Backs up and restores nodes on a dedicated lab, because a restore changes a lab permanently."""

    def __init__(self, lab: Lab, directory: Path) -> None:
        self.lab, self.directory, self.operator = lab, directory, Operator(lab.hosts_toml)
        self.passphrase = directory / "passphrase"
        self.passphrase.write_text("correct horse\n")

    def sh(self, node: str, text: str, stdin: str = "") -> str:
        return scenes.shell(self.lab, node, text, stdin=stdin)

    def fab(self, *argv: str, exit_: int = 0) -> CommandResult:
        ran = self.operator.fab(*argv, seconds=CHANGE_SECONDS)
        print("$", *argv, f"\n{ran.out}{ran.err}")
        assert ran.exit == exit_
        return ran

    def back_up(self, node: str, *, secrets: bool = True) -> Path:
        options = ("--with-secrets", "--passphrase-file", str(self.passphrase)) if secrets else ()
        self.fab("cluster.backup", "--to", str(self.directory / "backups"), *options)
        return next(self.directory.glob(f"backups/**/{node}.tar.gz*"))

    def restore(self, node: str, backup: Path, *options: str, exit_: int = 0) -> CommandResult:
        argv = ("node.restore", node, str(backup), "--passphrase-file", str(self.passphrase))
        return self.fab(*argv, "--confirm", f"restore {node}", *options, exit_=exit_)

    def held(self, node: str) -> set[int]:
        record = self.sh(node, "cat /etc/pve/pvefleet-held-guests.json 2>/dev/null || :")
        return set(map(int, json.loads(record)["guests"])) if record else set()

    def guests(self, node: str) -> set[int]:
        return {int(Path(path).stem) for path in self.sh(node, "ls /etc/pve/local/*/*.conf").split()}
