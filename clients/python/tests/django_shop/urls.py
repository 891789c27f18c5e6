import idem.django
from django.urls import path
from django.utils.decorators import method_decorator
from rest_framework.routers import SimpleRouter
from rest_framework.views import APIView

from django_shop import views


@method_decorator(idem.django.idempotent('order'), name='dispatch')
class WrappedTooEarly(APIView):
    def post(self, request):
        return views.place(request)


router = SimpleRouter(trailing_slash=False)
router.register('api/orders', views.OrderViewSet)

urlpatterns = [
    path('orders', views.required),
    path('optional', views.optional),
    path('guests', views.for_guests),
    path('class', views.Orders.as_view()),
    path('subclass', views.OptionalOrders.as_view()),
    path('non-atomic', views.NonAtomicOrders.as_view()),
    path('api/function', views.api_function),
    path('api/early', WrappedTooEarly.as_view()),
    *router.urls,
]
