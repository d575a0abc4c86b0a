// The objects of JMAP that the webmail uses (RFC 8620, RFC 8621), for readers and editors; nothing runs here.

/**
 * @typedef {{name: string | null, email: string}} Address
 *
 * @typedef {object} Mailbox
 * @property {string} id
 * @property {string} name
 * @property {string | null} parentId
 * @property {string | null} role
 * @property {number} sortOrder
 * @property {number} totalEmails
 * @property {number} unreadEmails
 * @property {number} totalThreads
 * @property {number} unreadThreads
 * @property {Record<string, boolean>} myRights
 * @property {boolean} isSubscribed
 * @property {Record<string, Record<string, boolean>> | null} [shareWith] the rights of each principal
 *
 * @typedef {object} BodyPart
 * @property {string | null} partId
 * @property {string | null} blobId
 * @property {number} size
 * @property {string | null} name
 * @property {string} type
 * @property {string | null} disposition
 * @property {string | null} cid
 *
 * @typedef {object} Email Only the properties that were fetched are there.
 * @property {string} id
 * @property {string} blobId
 * @property {string} threadId
 * @property {Record<string, boolean>} mailboxIds
 * @property {Record<string, boolean>} keywords
 * @property {number} size
 * @property {string} receivedAt
 * @property {string | null} sentAt
 * @property {string | null} subject
 * @property {string} preview
 * @property {boolean} hasAttachment
 * @property {Address[] | null} from
 * @property {Address[] | null} to
 * @property {Address[] | null} cc
 * @property {Address[] | null} bcc
 * @property {Address[] | null} replyTo
 * @property {string[] | null} messageId
 * @property {string[] | null} inReplyTo
 * @property {string[] | null} references
 * @property {BodyPart[]} [textBody]
 * @property {BodyPart[]} [htmlBody]
 * @property {BodyPart[]} [attachments]
 * @property {Record<string, {value: string, isTruncated: boolean}>} [bodyValues]
 */

export {};
