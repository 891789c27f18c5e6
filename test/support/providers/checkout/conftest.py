import os

import build_java
import build_python
import build_typescript
import database
import pytest
from remote_shop import RemoteShop
from world import World

# As shipped, the recipe connects for each transaction, which takes most of a story's time.
PYTHON = build_python.python if os.environ.get('IDEM_LONG') else build_python.pooled_python


@pytest.fixture(scope='session', autouse=True)
def tables():
    database.set_up()


@pytest.fixture(scope='session', params=[PYTHON, build_typescript.typescript, build_java.java])
def build(request, tmp_path_factory):
    return request.param(tmp_path_factory.mktemp(request.param.__name__))


@pytest.fixture(scope='session')
def shop(build):
    shop = RemoteShop(build)
    yield shop
    shop.close()


@pytest.fixture
def world(shop):
    world = World(shop)
    yield world
    print(*world.story, sep='\n')  # pytest shows it after a failure
    assert not world.wrong
