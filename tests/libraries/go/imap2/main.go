// Reads mail with go-imap 2; see ../../expected.py.
package main

import (
	"fmt"
	"os"

	"github.com/emersion/go-imap/v2"
	"github.com/emersion/go-imap/v2/imapclient"

	"libraries/must"
)

func listTypes(part imap.BodyStructure) (types string) {
	multipart, isMultipart := part.(*imap.BodyStructureMultiPart)
	if !isMultipart {
		return " " + part.MediaType()
	}
	for _, child := range multipart.Children {
		types += listTypes(child)
	}
	return types
}

func main() {
	session := must.Get(imapclient.DialInsecure("127.0.0.1:"+os.Args[1], nil))
	must.Succeed(session.Login(os.Args[2], os.Args[3]).Wait())
	must.Get(session.Select("INBOX", nil).Wait())
	text := &imap.FetchItemBodySection{Specifier: imap.PartSpecifierText}
	items := &imap.FetchOptions{
		Envelope:      true,
		BodyStructure: &imap.FetchItemBodyStructure{Extended: true},
		BodySection:   []*imap.FetchItemBodySection{text},
	}
	unseen := &imap.SearchCriteria{NotFlag: []imap.Flag{imap.FlagSeen}}
	uids := must.Get(session.UIDSearch(unseen, nil).Wait()).All
	for _, message := range must.Get(session.Fetch(uids, items).Collect()) {
		fmt.Printf("message %d %d%s\n", message.UID, len(message.FindBodySection(text)), listTypes(message.BodyStructure))
	}
	criteria := &imap.SearchCriteria{Header: []imap.SearchCriteriaHeaderField{{Key: "Subject", Value: "Bestätigung"}}}
	found := must.Get(session.UIDSearch(criteria, nil).Wait()).All
	fmt.Println("found", found)
	flags := &imap.StoreFlags{Op: imap.StoreFlagsAdd, Flags: []imap.Flag{imap.FlagFlagged}}
	must.Succeed(session.Store(found, flags, nil).Close())
	must.Get(session.Move(found, "Archive").Wait())
	must.Succeed(session.Logout().Wait())
}
