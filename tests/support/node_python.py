"""The interpreter for programs that run on a node."""

import shutil
import sys

NODE_PYTHON = (
    shutil.which("python3.13", path="/usr/bin") or shutil.which("python3.11", path="/usr/bin") or sys.executable
)
"""That of Debian 13 or 12, as on Proxmox VE 9 or 8. Other builds can lack functions such as os.memfd_create."""
