"""Calls both APIs through their generated clients; see ../expected.py."""

import sys

import sora_admin as admin
import sora_user as user

admin_url, user_url, key, email, password = sys.argv[1:]
client = admin.ApiClient(admin.Configuration(admin_url, access_token=key))
accounts, profiles = admin.AccountsApi(client), admin.ProfilesApi(client)
accounts.create_account(admin.CreateAccountRequest(email=email, password=password))
accounts.set_quota(email, admin.SetQuotaRequest(storage=5_000_000_000))
admin.ForwardsApi(client).set_forward(email, admin.SetForwardRequest(targets=["bob@example.org"]))
profiles.update_profile(email, admin.UpdateProfileRequest(name="Ann Smith"))
profile = profiles.get_profile(email)
print("name", profile.name)
print("quota", profile.quota.limits.storage)
print("forward", *profile.forward.targets)

own_client = user.ApiClient(user.Configuration(user_url))
own_client.configuration.access_token = (
    user.AuthApi(own_client).login(user.LoginRequest(email=email, password=password)).token
)
print("own quota", user.AccountApi(own_client).get_account().storage_max)
stored = user.MailboxesApi(own_client).upload_message("INBOX", "Subject: a\r\n\r\nHello")
print("part", user.MessagesApi(own_client).get_part(stored.id, "1").decode())

profiles.update_profile(email, admin.UpdateProfileRequest(status="suspended"))
print("state", accounts.get_account(email).state)
