# shellcheck shell=bash
# What tests/guest/run and tests/kubernetes/run share: the folder, Python with Paho, and a network of their own.

folder=$(realpath -m "${CARGO_TARGET_DIR:-$(dirname "$0")/../../target}/guest")
python=$folder/python/bin/python
export PATH=$PATH:/usr/sbin PYTHONDONTWRITEBYTECODE=1 PYTHONUNBUFFERED=1

install_paho() {
    [ -x "$python" ] || python3 -m venv "$folder/python"
    "$python" -m pip install --quiet --disable-pip-version-check 'paho-mqtt==2.*'
}

# The end of the command also ends all processes that it has started.
isolated() {
    exec unshare --map-root-user --net --pid --kill-child --mount-proc bash -ec 'ip link set lo up; "$@"; exit' - "$@"
}
