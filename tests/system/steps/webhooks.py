"""The operator looks after the receiver of webhooks, which `checks.check_webhooks` adds to each cell."""

from tests.system.steps.table import step
from tests.system.world import World


@step(0.3)
def replace_webhook_secret(world: World) -> None:
    cell = world.pick(world.settings.cells)
    world.run_command("webhooks set all --new-secret", cell)
    world.run_command("webhooks test all", cell)
