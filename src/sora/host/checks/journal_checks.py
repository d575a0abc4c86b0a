"""Checks that the database is the writer of its object store, and how far the journal is behind."""

from sora.core.errors import ConfigurationInvalid, ObjectStoreUnavailable
from sora.host.checks.examined_service import NO_DATABASE, DoctorFinding, ExaminedService, make_error, make_warning
from sora.recovery.states import LAG_MAX, DatabaseState, explain_state, find_state, is_watching_for_rival


async def check_journal(service: ExaminedService) -> list[DoctorFinding]:
    """Name a state that needs the operator, and a journal that could not restore the last minutes."""
    if service.storage is None:
        return [NO_DATABASE]
    store, is_enabled = service.storage.store, service.configuration.catalogue.enabled
    record, findings = await store.journal.read_record(), []
    try:
        record = await service.storage.compare_with_journal()
    except (ObjectStoreUnavailable, ConfigurationInvalid) as error:
        if find_state(record) is DatabaseState.UNCHECKED:
            return [
                make_error(
                    "all mail waits, because only the object store can tell whether the database was restored",
                    str(error),
                )
            ]
        findings.append(make_warning("the database cannot be compared with the journal", str(error)))
    state = find_state(record)
    if is_watching_for_rival(record):
        return [make_warning("mail and sign-ins wait for a moment", explain_state(record) or "")]
    if state is DatabaseState.WAITING:
        return [make_error("all mail and all sign-ins wait for you", explain_state(record) or "")]
    if state is DatabaseState.REHEARSAL:
        return [
            make_warning(explain_state(record) or "", "delete its database and its state directory when you are done")
        ]
    if state is DatabaseState.LACKS_MAIL:
        step = f"run {service.format_command('import-s3')}, which brings that mail in, or says why it cannot"
        findings.append(
            make_error(
                "the object store has mail that this database lacks, so the clean-up deletes nothing there", step
            )
        )
    if state is DatabaseState.WRITER and record.has_later_schema:
        findings.append(make_warning("this program writes no journal", explain_state(record) or ""))
    if tables := await store.journal.list_disabled_triggers():
        step = "enable them, and run `INSERT INTO journal_notes VALUES ('*')` in the database for a new base"
        findings.append(
            make_error(f"the journal misses changes, because {', '.join(tables)} has disabled triggers", step)
        )
    if (is_enabled or record.is_attended) and (lag := await store.journal.measure_lag()) > LAG_MAX:
        text = (
            f"the journal is {lag / 60:,.0f} minutes behind, "
            "so the changes of that time would be lost with the database"
        )
        findings.append(make_error(text, "start a server if none runs; its log says why the job `catalogue` fails"))
    return findings
