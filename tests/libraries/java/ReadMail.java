import jakarta.mail.*;
import jakarta.mail.internet.*;
import jakarta.mail.search.SubjectTerm;
import java.util.Properties;
import org.eclipse.angus.mail.imap.IMAPFolder;

/** Reads mail with Jakarta Mail; see ../expected.py. */
class ReadMail {
    static String listTypes(Part part) throws Exception {
        if (!part.isMimeType("multipart/*")) {
            return " " + new ContentType(part.getContentType()).getBaseType();
        }
        var children = (Multipart) part.getContent();
        var types = "";
        for (int index = 0; index < children.getCount(); index++) {
            types += listTypes(children.getBodyPart(index));
        }
        return types;
    }

    public static void main(String[] arguments) throws Exception {
        try (var store = Session.getInstance(new Properties()).getStore("imap")) {
            store.connect("127.0.0.1", Integer.parseInt(arguments[0]), arguments[1], arguments[2]);
            var inbox = (IMAPFolder) store.getFolder("INBOX");
            inbox.open(Folder.READ_WRITE);
            for (var message : inbox.getMessages()) {
                var text = ((MimeMessage) message).getRawInputStream().readAllBytes();
                System.out.println("message " + inbox.getUID(message) + " " + text.length + listTypes(message));
            }
            var found = inbox.search(new SubjectTerm("Bestätigung"));
            for (var message : found) {
                System.out.println("found " + inbox.getUID(message));
            }
            inbox.setFlags(found, new Flags(Flags.Flag.FLAGGED), true);
            inbox.moveMessages(found, store.getFolder("Archive"));
        }
    }
}
