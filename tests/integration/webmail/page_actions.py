"""Scripts and steps that several tests run in the webmail."""

import base64

from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from tests.integration.webmail.webmail_user import WebmailUser, write_import

RELAY = """
[relay]
type = "smtp"
smtp_host = "127.0.0.1:{port}"
smtp_tls = false
"""
PUSH_HOST = "127.0.0.1:9"
CLIENT_KEY = ec.derive_private_key(7, ec.SECP256R1()).public_key()
SUBSCRIPTION = {
    "endpoint": f"https://{PUSH_HOST}/device",
    "keys": {
        name: base64.urlsafe_b64encode(value).decode().rstrip("=")
        for name, value in (
            ("p256dh", CLIENT_KEY.public_bytes(Encoding.X962, PublicFormat.UncompressedPoint)),
            ("auth", bytes(16)),
        )
    },
}
ATTACH = """(() => {
  const files = new DataTransfer();
  files.items.add(new File(["a,b"], "table.csv", { type: "text/csv" }));
  const input = document.querySelector(".attach input");
  input.files = files.files;
  input.dispatchEvent(new Event("change"));
})()"""

HOLD_UPLOADS = """(() => {
  const { send } = XMLHttpRequest.prototype;
  window.uploads = [];
  XMLHttpRequest.prototype.send = function (file) {
    const fail = () => Object.defineProperty(this, "status", { value: 400 }).dispatchEvent(new Event("load"));
    uploads.push({ finish: () => send.call(this, file), fail });
  };
})()"""

SAVE = f"""(async () => {{
  const [{{ state }}, {{ saveDraft }}] = [await {write_import("store.js")}, await {write_import("writing/saving.js")}];
  await saveDraft(state.draft);
  await new Promise(requestAnimationFrame);
}})()"""
PASTE = """((selector, texts, picture) => {
  const clipboardData = new DataTransfer();
  for (const [type, text] of Object.entries(texts)) clipboardData.setData(type, text);
  if (picture) clipboardData.items.add(new File([picture], "image.png", { type: "image/png" }));
  const field = document.querySelector(selector);
  field.focus();
  field.dispatchEvent(new ClipboardEvent("paste", { clipboardData, cancelable: true }));
})(...%s)"""


def write_subject(user: WebmailUser) -> None:
    """Give the message a subject, without which the page asks before it sends."""
    user.browser.run("document.querySelector('#write-subject').focus()")
    user.browser.write("Hello")


def begin_message(user: WebmailUser, address: str) -> None:
    """Begin a message to somebody."""
    user.click("Write")
    user.wait("document.activeElement.id === 'write-to' && !document.querySelector('.chip')")
    user.browser.write(f"{address},")
    write_subject(user)


CHOOSE_FILE = """(([name, text]) => {
  const files = new DataTransfer();
  files.items.add(new File([text], name));
  const field = document.querySelector("#contact-file");
  field.files = files.files;
  field.dispatchEvent(new Event("change"));
})(%s)"""
TYPE = """(([selector, value]) => {
  const field = document.querySelector(selector);
  field.value = value;
  field.dispatchEvent(new Event("input", { bubbles: true }));
  field.dispatchEvent(new Event("change", { bubbles: true }));
})(%s)"""
