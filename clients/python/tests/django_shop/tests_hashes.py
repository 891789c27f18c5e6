"""The request hashes that 0.8.0 stores.  If one changes, a retry across an upgrade gets a 409, so never edit them."""

from django.core.files.uploadedfile import SimpleUploadedFile
from django.test import TestCase
from django.test.client import encode_multipart
from idem.django import idempotent
from rest_framework import parsers
from rest_framework.views import APIView

from django_shop.support import FORM, JSON, Customer, place, sql
from django_shop.views import StreamingParser

DOCUMENT = '{"price": 4.90, "item": "thé", "tags": [2, 1, null]}'
FIELDS = 'tag=b&item=th%C3%A9&tag=a&note=&csrfmiddlewaretoken=token'
MULTIPART = 'multipart/form-data; boundary=line'
UPLOADS = encode_multipart(
    'line',
    {
        'tag': ['b', 'a'],
        'item': 'thé',
        'csrfmiddlewaretoken': 'token',
        'photos': [SimpleUploadedFile('é.png', b'\xff\x00'), SimpleUploadedFile('a.png', b'')],
        'invoice': SimpleUploadedFile('invoice.txt', b'490'),
    },
)


@idempotent('order')
def plain(request):
    return place()


@idempotent('order', method='post')
@idempotent('order', method='put')
@idempotent('order', method='delete')
class Rest(APIView):
    parser_classes = [parsers.JSONParser, parsers.FormParser, parsers.MultiPartParser, StreamingParser]

    def post(self, request):
        return place()

    put = delete = post


class ParsedEarly(Rest):
    def check_permissions(self, request):
        request.data.get('item')


BOTH = plain, Rest
HASHES = [
    (BOTH, 'POST /', JSON, DOCUMENT, '348c0459f6ce4eec68884b0743786e5f059a6c05f779f51f6a29635fd1f75662'),
    (
        BOTH,
        'PUT /',
        'application/vnd.api+json; charset=utf-8',
        DOCUMENT,
        '6ac0a0dd83c22c306622238c66bbd25b602263a63ac659683a5e5a916b9aac03',
    ),
    (BOTH, 'POST /?b=%C3%A9&a=1+2', JSON, DOCUMENT, '7342dd379ab7bcc1be6a56cf4403baf577cde0bd722156605c54cb95aa595521'),
    (BOTH, 'POST /', FORM, FIELDS, '0224f5a01a454b2e647cc0ff6bc144779f9e1fc899ac6a3dd271b4091689a75c'),
    (BOTH, 'POST /', MULTIPART, UPLOADS, 'f8ecaff979fcae0243fc5fe770457ac76a247b7ec13b5c667126041adb6e45af'),
    (BOTH, 'POST /', 'text/plain', DOCUMENT, 'e658f03c0e5b6ac0b80620dc95e6b3918d7395c9f1a3e0b6d51bbcd2f407dc5f'),
    (BOTH, 'POST /', 'image/png', b'\xff\x00', '62d71256c94f6fe1df66a8e7910aca50fb21b19cf69aebb53a7cc473090f040a'),
    (BOTH, 'POST /', JSON, '', '92f03db1e9bc51f5fe146e107e2a43dba3a04573b166ad05403d422477d50b2a'),
    (BOTH, 'POST /', FORM, '', 'cbb645e15ff78605f82c45e0a72d9bc64a3e83eaba86c095b1c02d7e36181444'),
    (BOTH, 'POST /', MULTIPART, '--line--\r\n', 'cbb645e15ff78605f82c45e0a72d9bc64a3e83eaba86c095b1c02d7e36181444'),
    (BOTH, 'DELETE /?order=7', '', '', 'f40d8c2790993f073cb39d166d63c02011ed0f26ecb04be67ec491b983966fcc'),
    ([plain], 'PUT /', FORM, FIELDS, 'e88cccb5c46dbfcfc78c1a908820dfc51843e3e1d00209622481de5747eee951'),
    ([Rest], 'PUT /', FORM, FIELDS, '7c144a11eb0bd8f0b8323654ed2adb330c8996e517eec3555a2cf884e2340891'),
    ([Rest], 'PUT /', MULTIPART, UPLOADS, 'a7e41e1285f0253b1700746692b8cbae468276760ccd4c1a560249ee8b4d8850'),
    ([ParsedEarly], 'POST /', MULTIPART, UPLOADS, 'f8ecaff979fcae0243fc5fe770457ac76a247b7ec13b5c667126041adb6e45af'),
    (
        [ParsedEarly],
        'POST /',
        StreamingParser.media_type,
        DOCUMENT,
        '348c0459f6ce4eec68884b0743786e5f059a6c05f779f51f6a29635fd1f75662',
    ),
]


class Hashes(Customer, TestCase):
    def test_they_are_those_of_the_release(self):
        for views, target, kind, body, pinned in HASHES:
            method, url = target.split()
            for view in views:
                with self.subTest(view=view.__name__, target=target, kind=kind):
                    sql('SELECT idem.test_reset()')
                    self.assertEqual(self.send(view, body, kind, method=method, url=url).status_code, 201)
                    ((stored,),) = sql('SELECT request_hash FROM idem.idempotency')
                    self.assertEqual(stored.hex(), pinned)
