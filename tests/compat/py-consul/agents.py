"""Fixtures in the place of those of py-consul's conftest.py, which start containers: each test has an agent of its own,
the program that CONSUL_PROGRAM names, on the usual ports. Some tests have it check port 8500, so it has to be that one."""

import asyncio
import collections
import contextlib
import os
import subprocess
import time
import uuid

import pytest
import requests

PORT = 8500

# For an agent that does not come up.
READY_SECONDS = 30

ConsulInstance = collections.namedtuple("ConsulInstance", ["container", "port", "version"])


def wait_until_ready(process):
    """Waits until the agent's own node is in the catalog."""
    end = time.monotonic() + READY_SECONDS
    while time.monotonic() < end and process.poll() is None:
        try:
            if requests.get(f"http://127.0.0.1:{PORT}/v1/health/state/any", timeout=2).json():
                return
        except (requests.RequestException, ValueError):
            pass
        time.sleep(0.02)
    raise RuntimeError(f"the agent did not become ready; exit code {process.poll()}")


@pytest.fixture(autouse=True)
def _no_token(monkeypatch):
    monkeypatch.delenv("CONSUL_HTTP_TOKEN", raising=False)


@pytest.fixture(autouse=True)
def _longer_async_sleeps(monkeypatch):
    """The asynchronous tests assume that two requests finish while another task sleeps for 10 to 50 ms."""
    sleep = asyncio.sleep
    monkeypatch.setattr(asyncio, "sleep", lambda delay, *args: sleep(delay and max(delay, 1), *args))


@contextlib.contextmanager
def run(*flags):
    command = [os.environ["CONSUL_PROGRAM"], "agent", "-dev", "-bind", "127.0.0.1", "-enable-script-checks", *flags]
    process = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    try:
        wait_until_ready(process)
        agent = requests.get(f"http://127.0.0.1:{PORT}/v1/agent/self", timeout=10).json()
        yield ConsulInstance(process, PORT, agent["Config"]["Version"])
    finally:
        process.kill()
        process.wait()


@pytest.fixture
def consul_instance():
    with run() as instance:
        yield instance


@pytest.fixture
def acl_consul_instance():
    token = uuid.uuid4().hex
    with run("-hcl", f'acl {{ enabled = true tokens {{ initial_management = "{token}" }} }}') as instance:
        yield instance, token


@pytest.fixture
def consul_port(consul_instance):
    return consul_instance.port, consul_instance.version
