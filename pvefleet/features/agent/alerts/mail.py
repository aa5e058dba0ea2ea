"""Make one attempt to hand an alert to the node's mail server.

sendmail also succeeds if the mail cannot leave the node. Two such cases are checked first, so that the alert stays in
the outbox and ``cluster.check`` reports it.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

from pvefleet.features.agent.alerts.formats import mail_message
from pvefleet.features.agent.alerts.senders import Attempt, run_program
from pvefleet.features.agent.alerts.settings import Mail

_PROBE_SECONDS = 5.0


def send_mail(mail: Mail, document: Mapping[str, Any], root: Path = Path("/")) -> Attempt:
    """Send *document* with the sendmail of the system at *root*. The recipients are never read from the headers."""
    sendmail, postfix = root / "usr/sbin/sendmail", root / "usr/sbin/postfix"
    if not sendmail.exists():
        return Attempt(f"{sendmail} does not exist; run: apt install postfix")
    if postfix.exists() and (status := run_program((str(postfix), "status"), _PROBE_SECONDS)).exit_code == 1:
        return Attempt("Postfix is not running; run: systemctl restart postfix", output=status.output)
    # The probe is a process of its own, because any access to /etc/pve can hang.
    probe = ("test", "-e", str(root / "etc/pve/.version"))
    if _needs_pmxcfs(mail, root) and run_program(probe, _PROBE_SECONDS).error:
        return Attempt("Proxmox VE cannot forward mail for root while /etc/pve is unavailable")
    argv = (str(sendmail), "-i", *(("-f", mail.sender) if mail.sender else ()), "--", *mail.recipients)
    attempt = run_program(argv, mail.timeout, mail_message(document, mail))
    return attempt if attempt.error else replace(attempt, caveat="accepted by sendmail; check that the mail arrives")


def _needs_pmxcfs(mail: Mail, root: Path) -> bool:
    """Check that the mail goes only to proxmox-mail-forward, which discards it if /etc/pve cannot be read."""
    if mail.recipients != ("root",) or re.search(r"^root\s*:", _read(root / "etc/aliases"), re.MULTILINE):
        return False
    destinations = _read(root / "root/.forward").split()
    return bool(destinations) and all(destination.endswith("/proxmox-mail-forward") for destination in destinations)


def _read(file: Path) -> str:
    try:
        return file.read_text(errors="replace")
    except OSError:
        return ""
