"""The contract of `ObjectStore`, for S3, a directory and memory."""

from sora.aio import gather
from sora.core.errors import Corrupt
from sora.storage.interfaces.objects import ObjectStore, PackStore
from sora.storage.packs import PackMember, find_object_name, is_pack_key, make_pack_key

KEY = "domain/example.org/ab/abcdef.0123456789abcdef"


class ObjectStoreContract:
    """Immutable objects by key, in `self.objects`."""

    objects: ObjectStore

    async def make_objects(self) -> ObjectStore:
        """Return an empty object store. The concrete test also cleans it up."""
        raise AssertionError("the concrete test makes the object store")

    async def setUp(self) -> None:
        self.objects = await self.make_objects()

    async def test_object_store_returns_a_stored_object_unchanged(self) -> None:
        data = bytes(range(256)) * 40
        await self.objects.put(KEY, data)
        self.assertEqual(await self.objects.get(KEY), data)

    async def test_object_store_returns_none_for_a_missing_object(self) -> None:
        self.assertIsNone(await self.objects.get(KEY))
        self.assertIsNone(await self.objects.get_range(KEY, 0, 10))
        self.assertIsNone(await self.objects.read_size(KEY))

    async def test_object_store_can_store_and_return_an_empty_object(self) -> None:
        await self.objects.put(KEY, b"")
        self.assertEqual(await self.objects.get(KEY), b"")
        self.assertIsNotNone(await self.objects.read_size(KEY))

    async def test_range_read_past_the_end_of_an_object_returns_only_the_existing_bytes(self) -> None:
        await self.objects.put(KEY, b"0123456789")
        self.assertEqual(await self.objects.get_range(KEY, 0, 4), b"0123")
        self.assertEqual(await self.objects.get_range(KEY, 3, 4), b"3456")
        self.assertEqual(await self.objects.get_range(KEY, 8, 50), b"89")
        self.assertEqual(await self.objects.get_range(KEY, 10, 5), b"")

    async def test_reported_size_of_an_object_is_at_least_the_size_of_its_content(self) -> None:
        await self.objects.put(KEY, b"x" * 1000)
        self.assertGreaterEqual(await self.objects.read_size(KEY), 1000)

    async def test_storing_the_same_object_twice_succeeds(self) -> None:
        for _ in range(2):
            await self.objects.put(KEY, b"the same")
        self.assertEqual(await self.objects.get(KEY), b"the same")

    async def test_new_object_has_an_empty_label(self) -> None:
        await self.objects.put(KEY, b"one")
        self.assertEqual(await self.objects.read_label(KEY), "")
        self.assertIsNone(await self.objects.read_label("global/none"))

    async def test_object_store_deletes_the_given_keys_and_ignores_missing_ones(self) -> None:
        keys = [f"global/{number:04}" for number in range(5)]
        await gather([self.objects.put(key, b"x") for key in keys])
        await self.objects.delete([*keys[:3], "global/none"])
        self.assertIsNone(await self.objects.get(keys[0]))
        self.assertEqual([key for key, _, _ in await self.objects.list_keys()], keys[3:])
        await self.objects.delete([])

    async def test_object_store_lists_sorted_keys_and_supports_a_prefix_and_pagination(self) -> None:
        keys = ["account/7/a.1", "domain/b.org/a.1", "domain/b.org/b.2", "domain/b.org/c.3", "global/z.9"]
        await gather([self.objects.put(key, b"12345") for key in reversed(keys)])
        listed = await self.objects.list_keys()
        self.assertEqual([key for key, _, _ in listed], keys)
        self.assertTrue(all(size >= 5 for _, size, _ in listed))
        page = await self.objects.list_keys(prefix="domain/", limit=2)
        self.assertEqual([key for key, _, _ in page], keys[1:3])
        rest = await self.objects.list_keys(prefix="domain/", after=page[-1][0], limit=2)
        self.assertEqual([key for key, _, _ in rest], keys[3:4])
        self.assertEqual(await self.objects.list_keys(prefix="nothing/"), [])

    async def test_object_store_handles_many_concurrent_puts_and_gets(self) -> None:
        made = {f"global/{number:02}": b"%d" % number * 100 for number in range(20)}
        await gather([self.objects.put(key, data) for key, data in made.items()])
        read = await gather([self.objects.get(key) for key in made])
        self.assertEqual(read, list(made.values()))


class PackStoreContract(ObjectStoreContract):
    """The same, with several bodies in one object."""

    objects: PackStore

    async def test_bodies_in_a_pack_can_be_read_like_separate_objects(self) -> None:
        pack, names = make_pack_key(), [f"domain/example.org/ab/{number}.1+2/3" for number in range(300)]
        members = [PackMember(name, b"%d\n" % number * 100) for number, name in enumerate(names)]
        keys = await self.objects.put_pack(pack, [PackMember("empty/00/a", b""), *members])
        self.assertEqual([find_object_name(key) for key in keys], ["empty/00/a", *names])
        for key, data in ((keys[0], b""), (keys[1], b"0\n" * 100), (keys[-1], b"299\n" * 100)):
            self.assertEqual(await self.objects.get(key), data)
            self.assertEqual(await self.objects.get_range(key, 3, 50), data[3:53])
            self.assertEqual(await self.objects.get_range(key, 350, 100), data[350:])
            self.assertEqual(await self.objects.read_label(key), "")
            self.assertGreaterEqual(await self.objects.read_size(key), len(data))
        ((key, size, _),) = await self.objects.list_keys()
        self.assertEqual((key, is_pack_key(key)), (pack, True))
        held = await self.objects.list_packed_bodies(pack)
        self.assertEqual([(one.key, one.label) for one in held], [(key, "") for key in keys])
        self.assertLess(sum(one.size for one in held), size)

    async def test_several_bodies_are_read_from_one_pack_in_one_call(self) -> None:
        pack, sizes = make_pack_key(), [0, 10, 70_000, 70_000, 20, 0]
        members = [PackMember(f"a/00/{number}", b"%d" % number * size) for number, size in enumerate(sizes)]
        keys = await self.objects.put_pack(pack, members)
        wanted = [4, 0, 1, 3, 5]
        read = await self.objects.get_packed_bodies([keys[number] for number in wanted])
        self.assertEqual(read, [members[number].data for number in wanted])
        await self.objects.delete([pack])
        # An empty body needs no request to S3, so it is left out here.
        self.assertEqual((await self.objects.get_packed_bodies(keys[1:5]))[0], None)

    async def test_object_store_lists_every_body_of_a_pack_even_if_its_index_is_long(self) -> None:
        members = [PackMember(f"a/00/{number}".ljust(700, "l"), b"x") for number in range(200)]
        pack = make_pack_key()
        keys = await self.objects.put_pack(pack, members)
        self.assertEqual([one.key for one in await self.objects.list_packed_bodies(pack)], keys)

    async def test_bodies_can_no_longer_be_read_after_the_pack_that_holds_them_is_deleted(self) -> None:
        pack = make_pack_key()
        (key,) = await self.objects.put_pack(pack, [PackMember("a/00/b", b"one")])
        await self.objects.delete([key])
        self.assertEqual(await self.objects.get(key), b"one")
        await self.objects.delete([pack])
        self.assertEqual(await self.objects.list_packed_bodies(pack), [])
        for ask in (self.objects.get, self.objects.read_size, self.objects.read_label):
            self.assertIsNone(await ask(key))
        await self.objects.put(pack, b"no pack, though it is called like one")
        with self.assertRaises(Corrupt):
            await self.objects.list_packed_bodies(pack)
