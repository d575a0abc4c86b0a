"""Operations on the passwords of an account. Changes need a sign-in with the main password."""

from http import HTTPStatus

import attrs

from sora.rest.operation import NoParameters, OperationList, path
from sora.rest.value_kinds import integer
from sora.self_service import passwords
from sora.self_service.caller import SignedInCaller
from sora.self_service.passwords import (
    AddAppPassword,
    ChangePassword,
    Credentials,
    NewPassword,
)

OPERATIONS = OperationList()


@OPERATIONS.add("PUT", "/password")
async def change_password(user: SignedInCaller, command: ChangePassword) -> None:
    """Change the account's main password. All sign-ins with the old one end, also the caller's."""
    await passwords.change_main_password(user, command)


@OPERATIONS.add("GET", "/app-passwords")
async def list_app_passwords(user: SignedInCaller, command: NoParameters) -> Credentials:
    """List the app passwords."""
    return Credentials(await passwords.list_app_passwords(user))


@OPERATIONS.add("POST", "/app-passwords", status=HTTPStatus.CREATED, secret=True)
async def add_app_password(user: SignedInCaller, command: AddAppPassword) -> NewPassword:
    """Create a random app password. It is shown only once."""
    return await passwords.add_app_password(user, command)


@attrs.frozen
class OneAppPassword:
    id: int = path(integer(1), "The number of the password in the list.")


@OPERATIONS.add("DELETE", "/app-passwords/{id}")
async def revoke_app_password(user: SignedInCaller, command: OneAppPassword) -> None:
    """Revoke an app password, and end the sign-ins that used it."""
    await passwords.revoke_app_password(user, command.id)
