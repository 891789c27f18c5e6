import build_java
import build_python
import build_typescript
import database
import pytest
from remote_shop import RemoteShop
from world import World


@pytest.fixture(scope='session', autouse=True)
def tables():
    database.set_up()


@pytest.fixture(scope='session', params=[build_python.python, build_typescript.typescript, build_java.java])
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
