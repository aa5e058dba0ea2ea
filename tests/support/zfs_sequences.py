"""Shell sequences whose outcome must be the same on OpenZFS and on the lab's emulation.

The table is `zfs_sequences.txt`. A sequence starts with `## name`. Each `$ command` is followed by its output on
OpenZFS 2.3.9, and by `[N]` if its exit code is not 0. In the output, dataset names are replaced by their variables.
"""

from __future__ import annotations

import re
import shlex
import subprocess
import sys
from contextlib import redirect_stderr, redirect_stdout
from pathlib import Path

from lab.pve.zfs import main, zpool
from lab.pve.zfs.store import Store

TABLE = Path(__file__).with_suffix(".txt")
_SECTIONS = (section.partition("\n") for section in re.split(r"(?m)^## ", TABLE.read_text())[1:])
SEQUENCES = {name: transcript.strip() for name, _, transcript in _SECTIONS}
"""The expected transcript of each sequence, by name."""

_DATASETS = {"V": "rpool/t/zvol", "F": "rpool/t/subvol", "R": "rpool/t/replica", "P": "rpool/t"}
_HELPERS = r"""
value() { zfs get -Hp -o value "$@"; }
names() { zfs list -H -o name -t all -r "$@"; }
mib() { zpool sync rpool; for bytes in $(value "$@"); do echo $(((bytes + 524288) / 1048576)); done; }
written() {
  zpool sync rpool
  bytes=$(value "written${2-}" "$1")
  if [ "$bytes" = 0 ]; then echo 0; elif [ "$bytes" -le 131072 ]; then echo small; else echo large; fi
}
await() { for _ in $(seq 200); do "$@" >/dev/null 2>&1 && return; sleep 0.05; done; return 1; }

# The zvol's device node, or a file in the subvol.
path() {
  if [ "$(value type "$1")" = filesystem ]; then echo "$ROOT/$1/file"; return; fi
  settle; await test -e "$ROOT/dev/zvol/$1"; echo "$ROOT/dev/zvol/$1"
}
overwrite() { dd of="$(path "$1")" bs=64k conv=notrunc,fsync status=none; settle; }
put() { echo "$2" | overwrite "$1"; }
fill() { head -c "$2" /dev/urandom | overwrite "$1"; }
# The page cache of an open zvol can hide a rollback.
show() { dd if="$(path "$1")" iflag=nocache count=0 status=none; head -n 1 "$(path "$1")"; }
zvol() { zfs create -s -V 16M $V && put $V one && zfs snapshot $V@a; }
subvol() { zfs create $F && put $F one && zfs snapshot $F@a; }
encrypted() {
  echo passphrase >key
  zfs create -o encryption=on -o keyformat=passphrase -o "keylocation=file://$PWD/key" "$1"
}
replicate() { zfs send -Rp "$@" >stream && zfs recv -F -x encryption -- $R <stream; }

# Take a large snapshot @b, and start a receive that gets only the first half of the stream.
stall() {
  fill "$1" 1M; put "$1" two; zfs snapshot "$1@b"
  zfs send $2 "$1@b" >stalled
  mkfifo relay
  env zfs recv -F -- $R <relay >receiver.log 2>&1 &
  receiver=$!
  exec 7>relay
  head -c 512K stalled >&7
  await zfs list "$3"
}
stall_incremental() { stall "$1" "-Rp -I a" $R/%recv; }
stall_full() { zfs destroy "$1@a"; stall "$1" -Rp $R; }
cut_stream() { exec 7>&-; wait $receiver; status=$?; cat receiver.log; rm relay; return $status; }
finish_stream() { tail -c +524289 stalled >&7; cut_stream; }
kill_receiver() { kill "-$1" $receiver; wait $receiver 2>/dev/null; }
"""
_REAL = r"""
exec 2>&1 </dev/null
ROOT= work=$(mktemp -d)
cd "$work"
settle() { udevadm settle; }
suspend_pool() {
  zpool sync rpool; dmsetup wipe_table disk0 2>/dev/null
  zfs set test:write=1 $P >/dev/null 2>&1 &
  await grep -q SUSPENDED /proc/spl/kstat/zfs/rpool/state
}
repair_disk() { dmsetup load disk0 /run/disk0.table; dmsetup resume disk0; } 2>/dev/null
clean_up() { exec 5<&- 7>&-; cd /; wait; rm -r "$work"; await zfs destroy -R $P && rm -rf "/$P"; }
trap clean_up EXIT
"""
# Starting Python takes much longer than a command, so the test process runs all commands except send and recv.
_EMULATED = r"""
exec 8>&1 9<&0 >transcript 2>&1 </dev/null
ROOT=$PWD PATH=$PWD:$PATH
forward() { echo "$@" >&8; read -r code <&9; emit stderr >&2; emit stdout; return "$code"; }
emit() { [ ! -s "$ROOT/$1" ] || cat "$ROOT/$1"; }
zfs() { case $1 in send | recv) command zfs "$@" ;; *) forward zfs "$@" ;; esac; }
zpool() { forward zpool "$@"; }
settle() { :; }
suspend_pool() { touch var/lib/pvelab/zfs/suspended; }
repair_disk() { :; }
"""
_PROGRAM = """\
#!{python} -S
import sys
sys.path.insert(0, {project!r})
from pathlib import Path
from lab.pve.zfs import main, store
sys.exit(main.run(store.Store(Path(__file__).parent), sys.argv[1:]))
"""


def _script(transcript: str) -> str:
    lines = [*(f"{variable}={name}" for variable, name in _DATASETS.items()), _HELPERS, "zfs create $P || exit"]
    for line in transcript.splitlines():
        if line.startswith("$ "):
            lines += [f"printf '%s\\n' {shlex.quote(line)}", f'{{ {line[2:]}\n}} || echo "[$?]"']
    return "\n".join(lines)


def normalize(output: str) -> str:
    """Replace dataset names by their variables, and remove process IDs."""
    for variable, name in _DATASETS.items():
        output = output.replace(name, f"${variable}")
    return re.sub(r"recv-\d+-\d+", "recv-N", output).strip()


def real_script(transcript: str) -> str:
    """Return the script that runs a sequence in a storage VM and prints its transcript."""
    return _REAL + _script(transcript)


def run_emulated(transcript: str, root: Path) -> str:
    """Run a sequence on an emulated pool in the empty directory *root*, and return its transcript."""
    program = root / "zfs"
    program.write_text(_PROGRAM.format(python=sys.executable, project=str(Path(__file__).parents[2])))
    program.chmod(0o755)
    argv = ["sh", "-c", _EMULATED + _script(transcript)]
    with subprocess.Popen(argv, cwd=root, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as shell:
        for request in shell.stdout or ():
            name, *arguments = request.split()
            with (
                (root / "stdout").open("w") as out,
                (root / "stderr").open("w") as err,
                redirect_stdout(out),
                redirect_stderr(err),
            ):
                code = (main.run if name == "zfs" else zpool.run)(Store(root), arguments)
            print(code, file=shell.stdin, flush=True)
    return normalize((root / "transcript").read_text())
