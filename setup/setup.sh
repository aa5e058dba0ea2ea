#!/usr/bin/env bash
# Create a virtual environment from a lock file, and install the Debian packages that the project needs.
#
#   setup/setup.sh [VENV LOCK]        default: .venv requirements.lock
#
# Safe to repeat: with nothing to do, it takes a fraction of a second. As root, it installs missing Debian packages;
# otherwise it lists them in one line. PYTHON=/path/to/python3 selects another interpreter.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

venv=${1:-.venv}
lock=${2:-requirements.lock}
PATH=$PATH:/usr/sbin:/sbin

say() { printf 'setup: %s\n' "$*"; }
fail() { printf 'setup: %s\n' "$*" >&2; exit 1; }
# This script also runs on macOS, with bash 3.2 and without GNU tools.
is_linux() { [[ $OSTYPE == linux* ]]; }
checksum() { if command -v sha256sum >/dev/null; then sha256sum "$1"; else cksum "$1"; fi; }

# The programs that the lab and the tests run on this host, each with its Debian package. Everything else is in the root
# file system that mmdebstrap builds.
lab_needs=(
  mmdebstrap:mmdebstrap
  newuidmap:uidmap
  unshare:util-linux
  nsenter:util-linux
  ssh:openssh-client
  shellcheck:shellcheck
  /usr/share/keyrings/debian-archive-keyring.gpg:debian-archive-keyring
)

missing_lab_packages() {
  local need
  for need in "${lab_needs[@]}"; do
    if [[ $need == /* ]]; then [[ -e ${need%%:*} ]]; else command -v "${need%%:*}" >/dev/null; fi || echo "${need##*:}"
  done | sort -u
}

# Print the path of the first interpreter that is new enough and satisfies the Python expression $1. After the latest
# release comes the distribution's: a locally compiled one, as from pyenv, is not optimized and takes about 50% longer.
find_python() {
  local candidate
  for candidate in ${PYTHON:-python3.15 /usr/bin/python3 python3 python3.14 python3.13 python3.12 python3.11}; do
    "$candidate" - "$1" 2>/dev/null <<'PY' && return
import importlib.util, os, sys
if sys.version_info < (3, 11) or not eval(sys.argv[1]):
    sys.exit(1)
print(os.path.realpath(sys.executable))
PY
  done
  return 1
}
can_make_venvs='all(map(importlib.util.find_spec, ("venv", "ensurepip")))'

# Print the missing Python package, or nothing if an interpreter with venv is installed.
missing_python_package() {
  local python
  if find_python "$can_make_venvs" >/dev/null; then return; fi
  if python=$(find_python True); then
    "$python" -c 'import sys; print("python{}.{}-venv".format(*sys.version_info))'
  else
    echo python3-venv
  fi
}

apt_install() {
  local log options=(-y -qq --no-install-recommends -o Dpkg::Use-Pty=0 -o DPkg::Lock::Timeout=300)
  log=$(mktemp)
  export DEBIAN_FRONTEND=noninteractive
  say "installing $*"
  # Update the package lists only if the installation fails because they are missing or outdated.
  if ! apt-get install "${options[@]}" "$@" </dev/null >"$log" 2>&1 &&
    ! { apt-get update -qq && apt-get install "${options[@]}" "$@"; } </dev/null >"$log" 2>&1; then
    cat "$log" >&2
    rm -f "$log"
    fail "apt-get could not install $*"
  fi
  rm -f "$log"
}

# Check that the environment's interpreter runs and is new enough, and that its scripts point to this directory.
venv_is_sound() {
  "$venv/bin/python" -c 'import sys; sys.exit(sys.version_info < (3, 11))' 2>/dev/null &&
    [[ $(head -n 1 "$venv/bin/pip" 2>/dev/null) == "#!$PWD/$venv/bin/"* ]]
}

make_venv() {
  local python
  if ! venv_is_sound; then
    [[ ! -L $venv ]] || fail "$venv links to an environment that does not belong to this checkout; remove the link"
    [[ ! -e $venv || -e $venv/pyvenv.cfg ]] || fail "$venv exists but is not a virtual environment; move or remove it"
    python=$(find_python "$can_make_venvs") || fail "Python 3.11 or newer with venv was not found; install it, or give its path: PYTHON=/path/to/python3 make setup"
    say "creating $venv with $("$python" --version)"
    "$python" -m venv --clear "$venv"
  fi
  say "installing $lock into $venv"
  # Wheels only, so nothing is compiled or executed during installation. Hashes are verified for any package source.
  # The lock file is complete. Without --no-deps, pip 23.0 resolves a dependency with an extra to its newest version.
  PIP_USER=0 PIP_REQUIRE_VIRTUALENV=0 "$venv/bin/python" -m pip install -qq --disable-pip-version-check --no-input \
    --no-deps --require-hashes --only-binary :all: -r "$lock" || fail "pip could not install $lock; see its output above"
  checksum "$lock" >"$venv/.installed"
}

missing=()
if is_linux; then
  while read -r package; do missing+=("$package"); done < <(missing_python_package; missing_lab_packages)
fi
if ((${#missing[@]})); then
  if ((EUID == 0)) && command -v apt-get >/dev/null; then
    apt_install "${missing[@]}"
  elif [[ ${missing[0]} == python3* ]]; then
    fail "Python 3.11 or newer with venv is required (found: $(python3 --version 2>&1 || true)); run as root: apt-get install ${missing[*]}"
  else
    say "the lab (make test, make demo) needs more packages; run as root: apt-get install ${missing[*]}"
  fi
fi

if ! venv_is_sound || [[ $(checksum "$lock") != "$(cat "$venv/.installed" 2>/dev/null)" ]]; then
  make_venv
fi

# Replace the stock fab, which ignores our pinned host keys for a remote command without a task.
{ echo "#!$PWD/$venv/bin/python"; cat setup/fab.py; } >"$venv/bin/fab"

# fab and inv never write bytecode, so without this step every start would compile the whole tree.
sources=()
for source in fabfile parsers pvefleet lab tasks.py; do
  [[ ! -e $source ]] || sources+=("$source")
done
"$venv/bin/python" -m compileall -q "${sources[@]}"
say "$venv is ready"
