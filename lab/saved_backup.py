"""The one configuration backup that an operator still has after a disaster."""

from __future__ import annotations

import shutil
from pathlib import Path

from lab.client import Lab
from lab.errors import LabError

NAME = "backup.tar.gz.enc"
"""The file in the lab's directory. Its passphrase is the lab's root password."""
_DOWNLOADS = "downloads"


def path(lab: Lab) -> Path:
    """Return the path of the kept backup."""
    return lab.state.path / NAME


def keep(lab: Lab, node: str) -> None:
    """Keep the newest encrypted backup of *node* from the lab's ``downloads`` directory, and delete all others."""
    files = sorted((lab.state.path / _DOWNLOADS).glob(f"*/{node}.tar.gz.enc"))
    if not files:
        raise LabError(f"{lab.state.path / _DOWNLOADS} has no encrypted backup of {node}")
    files[-1].replace(path(lab))
    shutil.rmtree(lab.state.path / _DOWNLOADS)


def copy_to(lab: Lab, node: str) -> None:
    """Copy the kept backup and its passphrase to /root on *node*."""
    for source, name in ((path(lab), NAME), (lab.state.root_password, "passphrase")):
        if lab.exec(node, ["dd", f"of=/root/{name}"], stdin=source.read_bytes())[0]:
            raise LabError(f"cannot write /root/{name} on {node}")
