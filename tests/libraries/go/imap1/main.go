// Reads mail with go-imap 1; see ../../expected.py.
package main

import (
	"fmt"
	"os"

	"github.com/emersion/go-imap"
	"github.com/emersion/go-imap/client"

	"libraries/must"
)

func listTypes(part *imap.BodyStructure) (types string) {
	if part.MIMEType != "multipart" {
		return " " + part.MIMEType + "/" + part.MIMESubType
	}
	for _, child := range part.Parts {
		types += listTypes(child)
	}
	return types
}

func main() {
	session := must.Get(client.Dial("127.0.0.1:" + os.Args[1]))
	must.Succeed(session.Login(os.Args[2], os.Args[3]))
	must.Get(session.Select("INBOX", false))
	text := must.Get(imap.ParseBodySectionName("BODY[TEXT]"))
	items := []imap.FetchItem{imap.FetchEnvelope, imap.FetchBodyStructure, text.FetchItem()}
	messages := make(chan *imap.Message, 100)
	must.Succeed(session.UidFetch(must.Get(imap.ParseSeqSet("1:*")), items, messages))
	for message := range messages {
		fmt.Print("message ", message.Uid)
		if body := message.GetBody(text); body != nil {
			fmt.Print(" ", body.Len(), listTypes(message.BodyStructure))
		}
		fmt.Println()
	}
	criteria := imap.NewSearchCriteria()
	criteria.Header.Add("Subject", "Bestätigung")
	found := new(imap.SeqSet)
	found.AddNum(must.Get(session.UidSearch(criteria))...)
	fmt.Println("found", found)
	must.Succeed(session.UidStore(found, imap.AddFlags, []any{imap.FlaggedFlag}, nil))
	must.Succeed(session.UidMove(found, "Archive"))
	must.Succeed(session.Logout())
}
