import admin.api.*;
import admin.model.*;
import java.nio.file.Files;

/** Calls both APIs through their generated clients; see ../expected.py. */
class CallApi {
    public static void main(String[] arguments) throws Exception {
        String email = arguments[3], password = arguments[4];
        var client = new admin.ApiClient().setBasePath(arguments[0]);
        client.setBearerToken(arguments[2]);
        var accounts = new AccountsApi(client);
        var profiles = new ProfilesApi(client);
        accounts.createAccount(new CreateAccountRequest().email(email).password(password), null);
        accounts.setQuota(email, new SetQuotaRequest().storage(5_000_000_000L));
        new ForwardsApi(client).setForward(email, new SetForwardRequest().addTargetsItem("bob@example.org"));
        profiles.updateProfile(email, new UpdateProfileRequest().name("Ann Smith"));
        var profile = profiles.getProfile(email);
        System.out.println("name " + profile.getName());
        System.out.println("quota " + profile.getQuota().getLimits().getStorage());
        System.out.println("forward " + String.join(" ", profile.getForward().getTargets()));

        var ownClient = new user.ApiClient().setBasePath(arguments[1]);
        var login = new user.model.LoginRequest().email(email).password(password);
        ownClient.setBearerToken(new user.api.AuthApi(ownClient).login(login).getToken());
        System.out.println("own quota " + new user.api.AccountApi(ownClient).getAccount().getStorageMax());
        var source = "Subject: a\r\n\r\nHello";
        var stored = new user.api.MailboxesApi(ownClient).uploadMessage("INBOX", source, null, null, null, null);
        var part = new user.api.MessagesApi(ownClient).getPart(stored.getId(), "1", null).toPath();
        System.out.println("part " + Files.readString(part));
        Files.delete(part);

        profiles.updateProfile(email, new UpdateProfileRequest().status(UpdateProfileRequest.StatusEnum.SUSPENDED));
        System.out.println("state " + accounts.getAccount(email).getState());
    }
}
