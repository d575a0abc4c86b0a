// Calls both APIs through their generated clients; see ../../expected.py.
package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"

	"libraries/admin"
	"libraries/must"
	"libraries/user"
)

func getAnswer[T any](answer T, _ *http.Response, err error) T {
	return must.Get(answer, err)
}

func main() {
	adminURL, userURL, key, email, password := os.Args[1], os.Args[2], os.Args[3], os.Args[4], os.Args[5]
	client := admin.NewAPIClient(&admin.Configuration{Servers: admin.ServerConfigurations{{URL: adminURL}}})
	ctx := context.WithValue(context.Background(), admin.ContextAccessToken, key)
	creation := admin.CreateAccountRequest{Email: email, Password: &password}
	getAnswer(client.AccountsAPI.CreateAccount(ctx).CreateAccountRequest(creation).Execute())
	quota := admin.SetQuotaRequest{}
	quota.SetStorage(5_000_000_000)
	getAnswer(client.AccountsAPI.SetQuota(ctx, email).SetQuotaRequest(quota).Execute())
	forward := admin.SetForwardRequest{Targets: []string{"bob@example.org"}}
	getAnswer(client.ForwardsAPI.SetForward(ctx, email).SetForwardRequest(forward).Execute())
	update := client.ProfilesAPI.UpdateProfile(ctx, email)
	getAnswer(update.UpdateProfileRequest(admin.UpdateProfileRequest{Name: admin.PtrString("Ann Smith")}).Execute())
	profile := getAnswer(client.ProfilesAPI.GetProfile(ctx, email).Execute())
	fmt.Println("name", profile.GetName())
	fmt.Println("quota", profile.Quota.Limits.GetStorage())
	fmt.Println("forward", strings.Join(profile.GetForward().Targets, " "))

	ownClient := user.NewAPIClient(&user.Configuration{Servers: user.ServerConfigurations{{URL: userURL}}})
	login := user.LoginRequest{Email: email, Password: password}
	token := getAnswer(ownClient.AuthAPI.Login(context.Background()).LoginRequest(login).Execute()).Token
	signedIn := context.WithValue(context.Background(), user.ContextAccessToken, token)
	fmt.Println("own quota", getAnswer(ownClient.AccountAPI.GetAccount(signedIn).Execute()).GetStorageMax())
	stored := getAnswer(ownClient.MailboxesAPI.UploadMessage(signedIn, "INBOX").Body("Subject: a\r\n\r\nHello").Execute())
	part := getAnswer(ownClient.MessagesAPI.GetPart(signedIn, stored.GetId(), "1").Execute())
	fmt.Println("part", string(must.Get(io.ReadAll(part))))

	getAnswer(update.UpdateProfileRequest(admin.UpdateProfileRequest{Status: admin.PtrString("suspended")}).Execute())
	fmt.Println("state", getAnswer(client.AccountsAPI.GetAccount(ctx, email).Execute()).State)
}
