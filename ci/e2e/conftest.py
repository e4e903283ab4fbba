"""Defines the `weekly` marker and the fixture `ensemble`."""

import os

import pytest

from .ensemble import Ensemble

# ci/server/clients.sh runs one suite for each size.
os.environ.setdefault("ZOOKEEPER_CLUSTER_SIZE", "3")


def pytest_configure(config):
    config.addinivalue_line("markers", "weekly: a slow test that only ci/weekly.sh runs")


@pytest.fixture
def ensemble(tmp_path):
    """An ensemble without servers. Those that the test adds are killed when it ends."""
    with Ensemble(tmp_path) as ensemble:
        yield ensemble
