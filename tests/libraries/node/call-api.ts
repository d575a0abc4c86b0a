// Calls both APIs through their generated clients; see ../expected.py.

import * as admin from "./admin";
import * as user from "./user";

async function callApi([adminUrl, userUrl, key, email, password]: string[]) {
  const settings = new admin.Configuration({ basePath: adminUrl, accessToken: key });
  const accounts = new admin.AccountsApi(settings);
  const profiles = new admin.ProfilesApi(settings);
  await accounts.createAccount({ createAccountRequest: { email, password } });
  await accounts.setQuota({ email, setQuotaRequest: { storage: 5_000_000_000 } });
  await new admin.ForwardsApi(settings).setForward({ email, setForwardRequest: { targets: ["bob@example.org"] } });
  await profiles.updateProfile({ email, updateProfileRequest: { name: "Ann Smith" } });
  const profile = await profiles.getProfile({ email });
  console.log(`name ${profile.name}`);
  console.log(`quota ${profile.quota.limits.storage}`);
  console.log(`forward ${profile.forward?.targets.join(" ")}`);

  const auth = new user.AuthApi(new user.Configuration({ basePath: userUrl }));
  const { token } = await auth.login({ loginRequest: { email, password } });
  const signedIn = new user.Configuration({ basePath: userUrl, accessToken: token });
  console.log(`own quota ${(await new user.AccountApi(signedIn).getAccount()).storageMax}`);
  const { id } = await new user.MailboxesApi(signedIn).uploadMessage({ mailbox: "INBOX", body: "Subject: a\r\n\r\nHello" });
  const part = await new user.MessagesApi(signedIn).getPart({ id: id!, number: "1" });
  console.log(`part ${await part.text()}`);

  await profiles.updateProfile({ email, updateProfileRequest: { status: "suspended" } });
  console.log(`state ${(await accounts.getAccount({ email })).state}`);
}

callApi(process.argv.slice(2));
