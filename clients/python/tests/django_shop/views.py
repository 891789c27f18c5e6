"""Each view places an order.  A test patches "afterwards" to decide how it goes on."""

import json

import idem.django
from django.contrib.auth.mixins import LoginRequiredMixin
from django.db import connection, transaction
from django.http import JsonResponse
from django.utils.decorators import method_decorator
from django.views import View
from rest_framework import decorators, parsers, serializers, viewsets
from rest_framework.response import Response

from django_shop.models import Order


def afterwards(request):
    """It may return another response."""


def place(request):
    with transaction.atomic():
        order = Order.objects.create(customer_id=request.user.pk or 1, item='tea')
        idem.emit(connection, 'shop.orders', order.pk, 'order-placed', {'order': order.pk})
    return afterwards(request) or JsonResponse({'order': order.pk}, status=201)


required = idem.django.idempotent('order')(place)
optional = idem.django.idempotent('order', required=False)(place)
for_guests = idem.django.idempotent('order', principal=lambda request: request.headers.get('Guest'))(place)


@idem.django.idempotent('order', method='post')
class Orders(View):
    def post(self, request):
        return place(request)

    def put(self, request):
        return place(request)


@idem.django.idempotent('order', method='post', required=False)
class OptionalOrders(LoginRequiredMixin, Orders):
    def dispatch(self, request):
        if 'Fee' in request.headers:
            Order.objects.create(customer=request.user, item='fee')
        return super().dispatch(request)


@idem.django.idempotent('order', method='post')
@method_decorator(transaction.non_atomic_requests, name='dispatch')
class NonAtomicOrders(View):
    post, put = Orders.post, Orders.put


@transaction.non_atomic_requests
@decorators.api_view(['POST'])
@idem.django.idempotent('order')
def api_function(request):
    afterwards(request)
    return Response({'order': Order.objects.create(customer=request.user, item=request.data['item']).pk}, 201)


class OrderSerializer(serializers.ModelSerializer):
    class Meta:
        model = Order
        fields = ['id', 'item']


class StreamingParser(parsers.BaseParser):
    media_type = 'application/streamed+json'

    def parse(self, stream, media_type=None, parser_context=None):
        return json.load(stream)


@idem.django.idempotent('order', method='create')
@idem.django.idempotent('change', method='update')
@idem.django.idempotent('cancellation', method='destroy')
class OrderViewSet(viewsets.ModelViewSet):
    queryset = Order.objects.all()
    serializer_class = OrderSerializer
    parser_classes = [parsers.JSONParser, parsers.MultiPartParser, StreamingParser]

    def check_permissions(self, request):
        super().check_permissions(request)
        if not request.user.username.startswith('customer') or request.data.get('item') == 'forbidden':
            self.permission_denied(request)

    def perform_create(self, serializer):
        serializer.save(customer=self.request.user)
        afterwards(self.request)

    def perform_update(self, serializer):
        serializer.save()
        afterwards(self.request)

    def finalize_response(self, request, response, *args, **kwargs):
        if response.data is not None:
            response.data = {'result': response.data}
        return super().finalize_response(request, response, *args, **kwargs)
