"""Simulate nodes with dedicated CPUs, as in a real cluster. Lab nodes otherwise share the workstation's CPUs.

Each node saves the output of the facts script. When it receives the script again, it reads the script, sleeps for as
long as a real node would work, and prints the saved output. Logins and all other commands are unchanged.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from benchmarks.commands import BenchError
from lab.client import Lab

SCRIPT_SECONDS = 0.5
"""The seconds that a node sleeps instead of running the script: about the script's duration on an idle lab."""

_SAVED_OUTPUT = "/run/facts.answer"
_PROGRAM = "/usr/local/sbin/facts-answer"
_CONFIG = "/etc/ssh/sshd_config.d/answer.conf"
_REPLAY_SCRIPT = f"""\
#!/bin/sh
nonce=${{SSH_ORIGINAL_COMMAND##* }}
case $SSH_ORIGINAL_COMMAND in
internal-sftp) exec /usr/lib/openssh/sftp-server ;;
*"sh -s -- "*) cat >/dev/null ;;
*"facts.sh nonce"*) nonce=nonce ;;
*) exec /bin/sh -c "$SSH_ORIGINAL_COMMAND" ;;
esac
sleep {SCRIPT_SECONDS}
exec sed "s/^@nonce /@$nonce /" {_SAVED_OUTPUT}
"""
_PREPARE = f"""\
set -e
/bin/sh -s -- nonce >{_SAVED_OUTPUT}
cat >{_PROGRAM} <<'end of program'
{_REPLAY_SCRIPT}end of program
chmod 755 {_PROGRAM}
echo 'ForceCommand {_PROGRAM}' >{_CONFIG}
systemctl restart ssh
"""


@contextmanager
def replay_script_output(lab: Lab, script: bytes) -> Iterator[None]:
    """Make every node respond to *script* with its current output, after a delay that uses no CPU time.

    Raises:
        BenchError: a node could not be prepared.
    """
    for name in lab.names:
        status, _, err = lab.exec(name, ["/bin/sh", "-c", _PREPARE], stdin=script)
        if status:
            raise BenchError(f"cannot save the script output on {name}: {err.decode(errors='replace').strip()}")
    lab.settle()
    try:
        yield
    finally:
        for name in lab.names:
            lab.exec(name, ["/bin/sh", "-c", f"rm -f {_CONFIG}; systemctl restart ssh"])
